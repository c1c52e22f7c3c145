{{- include "quorate.resolve" . -}}
{{- if .Values.ingress.enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- include "quorate.metadata" . | nindent 2 }}
  {{- $annotations := deepCopy (.Values.ingress.annotations | default dict) }}
  {{- if and .Values.config.tls (eq (.Values.ingress.port | default "http") "http") }}
    {{- $_ := merge $annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") }}
  {{- end }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls: [{hosts: [{{ quote $.Values.ingress.host }}], secretName: {{ quote . }}}]
  {{- end }}
  rules:
    - host: {{ quote .Values.ingress.host }}
      http:
        {{- $port := .Values.ingress.port | default "http" }}
        {{- /* /metrics needs no token, so it is published only behind a sidecar. */}}
        paths:
          {{- range $path, $type := eq $port "http" | ternary (dict "/" "Exact" "/ui" "Prefix" "/api" "Prefix") (dict "/" "Prefix") }}
          - path: {{ $path }}
            pathType: {{ $type }}
            backend:
              service: {name: {{ include "quorate.fullname" $ }}, port: {name: {{ quote $port }}}}
          {{- end }}
          {{- /* Other paths avoid this Service, which also lists the pods on lost nodes. */}}
          {{- if gt (int .Values.replicas) 1 }}
          {{- range list "/api/v1/doctor" "/api/v1/replicas" "/ui/doctor" "/ui/login" }}
          - path: {{ . }}
            pathType: Prefix
            backend:
              service: {name: {{ include "quorate.fullname" $ }}-doctor, port: {name: {{ quote $port }}}}
          {{- end }}
          {{- end }}
{{- end }}

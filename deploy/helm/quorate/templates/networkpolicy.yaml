{{- include "quorate.resolve" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "quorate.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    {{- range .Values.networkPolicy.allowedNamespaces }}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}
      ports:
        - {port: http}
        {{- range ($.Values.service).extraPorts }}
        - {port: {{ toJson (.targetPort | default .port) }}, protocol: {{ .protocol | default "TCP" }}}
        {{- end }}
    {{- end }}
    {{- if .Values.postgres }}
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      ports: [{port: http}]
    {{- end }}
    {{- if include "quorate.hasTest" . }}
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.testLabels" . | nindent 14 }}
      ports: [{port: http}]
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53}
    {{- include "quorate.configuredEgress" . | trim | nindent 4 }}
    {{- if .Values.postgres }}
    - to:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      ports: [{port: http}]
    - ports:
        - {port: 5432}
        {{- range regexFindAll ":[0-9]+[,/]" (toString .Values.postgres.url) -1 }}
        - {port: {{ trimAll ":,/" . }}}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

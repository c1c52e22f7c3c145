{{- include "quorate.resolve" . -}}
{{- if not .Values.auth.existingSecret }}
{{- $name := include "quorate.tokenSecret" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  {{- range list "webhook-token" "oncall-token" }}
  {{ . }}: {{ dig "data" . (randAlphaNum 40 | b64enc) $installed | quote }}
  {{- end }}
{{- end }}

{{- include "quorate.resolve" . }}
{{- with .Values.resolved.journalNode }}
# Remembers the journal's node. Like a claim, it outlasts the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" $ }}-journal
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  node: {{ quote . }}
{{- end }}

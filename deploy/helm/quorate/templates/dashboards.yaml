{{- include "quorate.resolve" . -}}
{{- $dashboards := .Values.monitoring.dashboards }}
{{- if $dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" $ }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $dashboards.namespace | default $.Release.Namespace | quote }}
  labels: {{- mergeOverwrite (include "quorate.labels" $ | fromYaml) $dashboards.labels | toYaml | nindent 4 }}
  {{- with $dashboards.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  # Grafana's sidecar writes all dashboards to one folder, so the file name needs a prefix.
  quorate-{{ base $path }}: {{ $.Files.Get $path | toJson }}
{{- end }}
{{- end }}

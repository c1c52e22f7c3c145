{{- if .Values.monitoring.prometheusRule.enabled }}
{{- $packaged := "file:///usr/share/doc/quorate/docs/runbooks.md" }}
{{- $config := include "quorate.config" . | fromYaml }}
{{- $runbooks := $packaged }}
{{- with $config.external_url }}{{ $runbooks = print (trimSuffix "/" .) "/ui/runbooks" }}{{ end }}
{{- with $config.runbook_url }}{{ $runbooks = . }}{{ end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "quorate.monitoringMetadata" . | nindent 2 }}
spec:
  groups:
    {{- range $path, $_ := .Files.Glob "files/alerts/*.yaml" }}
    {{- range ($.Files.Get $path | replace $packaged $runbooks | fromYaml).groups }}
    {{- if has .name $.Values.monitoring.prometheusRule.groups }}
    {{- list . | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
    {{- end }}
{{- end }}

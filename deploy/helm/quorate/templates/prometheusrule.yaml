{{- include "quorate.resolve" . -}}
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
    {{- $selected := .Values.monitoring.prometheusRule.groups }}
    {{- $omitted := include "quorate.omittedAlerts" . | fromYamlArray }}
    {{- $lacking := include "quorate.supplementAlerts" . | fromYamlArray }}
    {{- $supplement := list }}
    {{- range $path, $_ := .Files.Glob "files/alerts/*.yaml" }}
    {{- range $group := ($.Files.Get $path | replace $packaged $runbooks | fromYaml).groups }}
      {{- $rules := list }}
      {{- range $group.rules }}
        {{- if has .alert $omitted }}
        {{- else if has $group.name $selected }}{{ $rules = append $rules . }}
        {{- else if has .alert $lacking }}{{ $supplement = append $supplement . }}
        {{- end }}
      {{- end }}
    {{- if $rules }}
    {{- list (set $group "rules" $rules) | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- if and $supplement (has "supplement" $selected) }}
    {{- list (dict "name" "supplement" "rules" $supplement) | toYaml | nindent 4 }}
    {{- end }}
{{- end }}

{{/* quorate.yaml: the value `config`, completed with the settings that depend on the chart. */}}
{{- define "quorate.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $store := dict "embedded" (dict "path" "/var/lib/quorate") -}}
{{- if .Values.postgres }}{{ $store = dict "postgres" .Values.postgres }}{{ end -}}
{{- range $key, $value := dict "listen" "[::]:9912" "store" $store -}}
  {{- if hasKey $config $key }}{{ fail (printf "Remove config.%s: the chart sets it to match the pod." $key) }}{{ end -}}
  {{- $_ := set $config $key $value -}}
{{- end -}}

{{- $rules := dig "rules" (list "builtin") $config -}}
{{- if or .Values.rules .Values.rulesConfigMaps }}{{ $rules = append $rules "/etc/quorate/rules" | uniq }}{{ end -}}
{{- $_ := set $config "rules" $rules -}}

{{- if not ($config.webhook).auth -}}
  {{- $_ := merge $config (dict "webhook" (dict "auth" (dict "bearer_file" "/etc/quorate/tokens/webhook-token"))) -}}
{{- end -}}
{{- $oncall := dict "name" "oncall" "role" "approver" "file" "/etc/quorate/tokens/oncall-token" -}}
{{- $_ := merge $config (dict "api" (dict "tokens" (list $oncall))) -}}
{{- if .Values.ingress.enabled -}}
  {{- $_ := merge $config (dict "external_url" (print "https://" .Values.ingress.host)) -}}
{{- end -}}

{{- if .Values.cluster.enabled -}}
  {{- $cluster := omit (deepCopy .Values.cluster) "enabled" -}}
  {{- if and .Values.agent.enabled (not (($cluster.kubernetes).nodes).transport) -}}
    {{- $transport := dict "pod" (dict "namespace" .Values.agent.namespace) -}}
    {{- $_ := merge $cluster (dict "kubernetes" (dict "nodes" (dict "transport" $transport))) -}}
  {{- end -}}
  {{- $_ := set $config "clusters" (prepend ($config.clusters | default list) $cluster) -}}
{{- else if not $config.clusters -}}
  {{- fail "No cluster is configured. Set cluster.enabled=true, or list clusters in config.clusters." -}}
{{- end -}}
{{- toYaml $config -}}
{{- end }}

{{/* Non-empty if the configuration uses the pod's service account. Otherwise the pod gets no token and no ClusterRole. */}}
{{- define "quorate.inCluster" -}}
{{ if include "quorate.config" . | fromYaml | toJson | contains `"in_cluster":true` }}true{{ end }}
{{- end }}

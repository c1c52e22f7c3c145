{{/*
The ClusterRole's rules, as `quorate rbac` prints them for the entries that use the pod's service account. Clusters that are only
observed get the verbs that read, and events.
*/}}
{{- define "quorate.roleRules" -}}
{{- $config := include "quorate.config" . | fromYaml -}}
{{- $repairs := false -}}
{{- $hasManifest := contains "network-apply" (toJson .Values.rules) -}}
{{- range $config.clusters -}}
  {{- /* The chart cannot read an entry that is a path, so it assumes quorate's default mode. */ -}}
  {{- $cluster := dict "mode" "propose" -}}
  {{- $_ := mergeOverwrite $cluster (deepCopy ($config.cluster_defaults | default dict)) (kindIs "map" . | ternary . dict) -}}
  {{- if contains `"in_cluster":true` (toJson $cluster) -}}
    {{- if ne $cluster.mode "observe" }}{{ $repairs = true }}{{ end -}}
    {{- if ($cluster.labels).network_manifest }}{{ $hasManifest = true }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- $rules := (.Files.Get "files/kubernetes/patient/role.yaml" | fromYaml).rules -}}
{{- if $hasManifest -}}
  {{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "configmaps") "verbs" (list "create" "get" "patch")) -}}
  {{- $rules = append $rules (dict "apiGroups" (list "apps") "resources" (list "daemonsets") "verbs" (list "create")) -}}
{{- end -}}
{{- $granted := list -}}
{{- range $rule := $rules -}}
  {{- $verbs := list -}}
  {{- range .verbs -}}
    {{- if or $repairs (has . (list "get" "list" "watch")) (has "events" $rule.resources) }}{{ $verbs = append $verbs . }}{{ end -}}
  {{- end -}}
  {{- if $verbs }}{{ $granted = append $granted (set $rule "verbs" $verbs) }}{{ end -}}
{{- end -}}
{{- concat $granted (.Values.rbac.extraRules | default list) | toYaml -}}
{{- end }}

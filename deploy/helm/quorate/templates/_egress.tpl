{{/* The NetworkPolicy's egress rules for the addresses in the configuration, the rules and the environment. */}}
{{- define "quorate.configuredEgress" -}}
{{- $config := omit (include "quorate.config" . | fromYaml) "external_url" "runbook_url" -}}
{{- $settings := toJson $config -}}
{{- $ports := list -}}
{{- $namespaces := list -}}

{{- range regexFindAll `(https?|socks5h?)://[^/?#\s"'\\]+` (toJson (list $config .Values.rules .Values.extraEnv)) -1 -}}
  {{- $default := hasPrefix "https" . | ternary "443" (hasPrefix "http" . | ternary "80" "1080") -}}
  {{- $withoutIPv6 := regexReplaceAll `\[[^\]]*\]` . "host" -}}
  {{- $ports = append $ports (regexFind `:[0-9]+[,\]}]*$` $withoutIPv6 | trimAll ":,]}" | default $default) -}}
  {{- /* A policy sees the pod's port, which may differ from the Service's. */ -}}
  {{- with regexFind `\.[a-z0-9-]+\.svc(\.cluster\.local\.?)?(:[0-9]+)?$` . -}}
    {{- $namespaces = append $namespaces (index (splitList "." .) 1) -}}
  {{- end -}}
{{- end -}}
{{- range concat (regexFindAll `"[^"/\s]+:[0-9]+"` (toJson (list $config.control_targets .Values.extraEnv)) -1) (regexFindAll `"api_port":[0-9]+` $settings -1) -}}
  {{- $ports = append $ports (regexFind `:[0-9]+"?$` . | trimAll `:"`) -}}
{{- end -}}

{{- /* API servers, Slack and AWS use 443. The chart cannot read the addresses in Secrets. */ -}}
{{- $isAmbient := contains `"credentials":"ambient"` $settings -}}
{{- if or $isAmbient (regexMatch `"in_cluster":true|"kubeconfig":` $settings) ($config.notify).webhook ($config.notify).pagerduty ($config.notify).slack -}}
  {{- $ports = append $ports "443" -}}
{{- end -}}
{{- range $config.clusters -}}
  {{- if kindIs "map" . -}}
    {{- with ((.etcd).backups).s3 }}{{ if not .endpoint }}{{ $ports = append $ports "443" }}{{ end }}{{ end -}}
  {{- end -}}
{{- end }}
- ports:
    - {port: 22}
    - {port: 2379, endPort: 2381}      # etcd
    - {port: 6443}                     # API servers
    - {port: 9090}                     # Prometheus
    - {port: 9093}                     # Alertmanager
    {{- range without (uniq $ports) "22" "2379" "2380" "2381" "6443" "9090" "9093" | sortAlpha }}
    {{- if and (gt (atoi .) 0) (le (atoi .) 65535) }}
    - {port: {{ atoi . }}}
    {{- end }}
    {{- end }}
{{- range uniq $namespaces | sortAlpha }}
- to:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}
{{- end }}
{{- if $isAmbient }}
- to:
    - ipBlock: {cidr: 169.254.170.23/32}      # EKS Pod Identity
    - ipBlock: {cidr: "fd00:ec2::23/128"}
    - ipBlock: {cidr: 169.254.169.254/32}     # the instance metadata service
    - ipBlock: {cidr: "fd00:ec2::254/128"}
  ports: [{port: 80}]
{{- end }}
{{- end }}

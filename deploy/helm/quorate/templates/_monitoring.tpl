{{/* Connects the kube-prometheus-stack release in `monitoring.release`. quorate polls its Alertmanager, whose routes stay as they are. */}}
{{- define "quorate.resolveMonitoring" -}}
{{- $monitoring := .Values.monitoring -}}
{{- $prefixes := dict "prometheus" "" "alertmanager" "" -}}
{{- if .Values.resolved.isOnline -}}
  {{- $found := list -}}
  {{- if .Capabilities.APIVersions.Has "monitoring.coreos.com/v1/Alertmanager" -}}
    {{- range (lookup "monitoring.coreos.com/v1" "Alertmanager" "" "").items -}}
      {{- $release := dig "labels" "release" "" .metadata -}}
      {{- $found = append $found $release | compact | uniq -}}
      {{- if eq $release $monitoring.release }}{{ $_ := merge $monitoring (dict "namespace" .metadata.namespace) }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- if and $found (not (has $monitoring.release $found)) -}}
    {{- fail (printf "No Alertmanager belongs to the release %q. Set monitoring.release to one of: %s." $monitoring.release (join ", " $found)) -}}
  {{- else if not $monitoring.namespace -}}
    {{- fail (printf "No Alertmanager belongs to the release %q. Install kube-prometheus-stack first, or set monitoring.namespace." $monitoring.release) -}}
  {{- end -}}
  {{- /* A server that is published under a sub-path serves its API there, also inside the cluster. */ -}}
  {{- range $name := keys $prefixes -}}
    {{- if $.Capabilities.APIVersions.Has (print "monitoring.coreos.com/v1/" (title $name)) -}}
      {{- range (lookup "monitoring.coreos.com/v1" (title $name) $monitoring.namespace "").items -}}
        {{- if eq (dig "labels" "release" "" .metadata) $monitoring.release -}}
          {{- $_ := set $prefixes $name (print "/" (dig "spec" "routePrefix" "" .) | clean | trimSuffix "/") -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $namespace := $monitoring.namespace | default "monitoring" -}}
{{- $_ := merge $monitoring (dict "labels" (dict "release" $monitoring.release)) -}}
{{- range list $monitoring.serviceMonitor $monitoring.prometheusRule $monitoring.dashboards -}}
  {{- include "quorate.setDefault" (list . "enabled" true) -}}
{{- end -}}
{{- $_ := set .Values.networkPolicy "allowedNamespaces" (append (.Values.networkPolicy.allowedNamespaces | default list) $namespace | uniq) -}}

{{- if .Values.cluster.enabled -}}
  {{- range $name, $port := dict "prometheus" 9090 "alertmanager" 9093 -}}
    {{- include "quorate.setDefault" (list $.Values.cluster $name dict) -}}
    {{- $endpoint := index $.Values.cluster $name -}}
    {{- if not $endpoint.urls -}}
      {{- include "quorate.setDefault" (list $endpoint "url" (printf "http://%s-operated.%s.svc:%d%s" $name $namespace $port (index $prefixes $name))) -}}
    {{- end -}}
  {{- end -}}
  {{- include "quorate.setDefault" (list .Values.cluster.alertmanager "poll_only" (not $monitoring.alertmanagerConfig.enabled)) -}}
  {{- include "quorate.setDefault" (list .Values.config "notify" dict) -}}
  {{- include "quorate.setDefault" (list .Values.config.notify "alertmanager" true) -}}
{{- end -}}
{{- end }}

{{/* Non-empty if notifications reach anyone. */}}
{{- define "quorate.hasChannel" -}}
{{- $notify := .Values.config.notify | default dict -}}
{{- if or $notify.alertmanager $notify.pagerduty $notify.slack $notify.webhook }}true{{ end -}}
{{- end }}

{{/* One dead node should not take both quorate and the monitoring that would report it. */}}
{{- define "quorate.avoidMonitoringNodes" -}}
{{- $selector := dict "matchExpressions" (list (dict "key" "app.kubernetes.io/name" "operator" "In" "values" (list "prometheus" "alertmanager"))) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "namespaceSelector" dict "labelSelector" $selector -}}
{{- $affinity := .Values.affinity | default dict -}}
{{- $terms := append (($affinity.podAntiAffinity).preferredDuringSchedulingIgnoredDuringExecution | default list) (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- $_ := set .Values "affinity" (mergeOverwrite $affinity (dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $terms))) -}}
{{- end }}

{{/* The alerts of the groups `etcd` and `kubernetes` that kube-prometheus-stack lacks. */}}
{{- define "quorate.supplementAlerts" -}}
- etcdCorruptAlarm
- etcdDatabaseNearQuota
- KubeNodeProblem
- KubeNodeDiskPressure
- KubeNodeJoinFailed
{{- if .Values.monitoring.alertmanagerConfig.enabled }}
# Too early for a page, so it needs a route of its own.
- KubeNodeHeartbeatLost
{{- end }}
{{- end }}

{{/* The alerts that would page needlessly through the stack's existing routes. */}}
{{- define "quorate.omittedAlerts" -}}
{{- $omitted := list -}}
{{- if .Values.monitoring.release -}}
  {{- if (.Values.cluster.alertmanager).poll_only }}{{ $omitted = list "QuorateHeartbeat" "QuorateClusterDeaf" "KubeNodeHeartbeatLost" }}{{ end -}}
{{- end -}}
{{- toYaml $omitted -}}
{{- end }}

{{/* Non-empty if `helm test` can run: its pod has only the chart's own token, and no CA. On a node's network it uses loopback. */}}
{{- define "quorate.hasTest" -}}
{{- $isReachable := or (not .Values.config.tls) (and .Values.config.tls.self_signed .Values.resolved.etcd) -}}
{{- if and (or .Values.preset .Values.monitoring.release) (not (.Values.config.api).tokens) $isReachable }}true{{ end -}}
{{- end }}

{{- define "quorate.testLabels" -}}
app.kubernetes.io/name: quorate-test
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* What each preset knows. `etcd.tls` has the files of a client on the nodes with `etcd.nodeLabel`.
`etcd.members` says where the agents find a member, if they can repair one. */}}
{{- define "quorate.presets" -}}
kubeadm:
  agent: true
  etcd:
    nodeLabel: node-role.kubernetes.io/control-plane
    tls:
      ca_file: /etc/kubernetes/pki/etcd/ca.crt
      cert_file: /etc/kubernetes/pki/apiserver-etcd-client.crt
      key_file: /etc/kubernetes/pki/apiserver-etcd-client.key
    members:
      pki: /etc/kubernetes/pki/etcd
      data_dir: /var/lib/etcd
      service: {static_pod: /etc/kubernetes/manifests/etcd.yaml}
k3s:
  agent: true
  services: {kubelet: k3s-agent.service, runtime: k3s-agent.service}
  etcd:
    nodeLabel: node-role.kubernetes.io/etcd
    tls:
      ca_file: /var/lib/rancher/k3s/server/tls/etcd/server-ca.crt
      cert_file: /var/lib/rancher/k3s/server/tls/etcd/client.crt
      key_file: /var/lib/rancher/k3s/server/tls/etcd/client.key
rke2:
  agent: true
  services: {kubelet: rke2-agent.service, runtime: rke2-agent.service}
  etcd:
    distribution: rke2
    nodeLabel: node-role.kubernetes.io/etcd
    tls:
      ca_file: /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt
      cert_file: /var/lib/rancher/rke2/server/tls/etcd/server-client.crt
      key_file: /var/lib/rancher/rke2/server/tls/etcd/server-client.key
talos:
  # Talos has no systemd, so the agent could restart nothing.
  agent: false
  etcd:
    distribution: talos
    # Since Talos 1.14, the client port serves no metrics. quorate tries that port first, which suits older versions.
    scrape_port: 2383
    nodeLabel: node-role.kubernetes.io/control-plane
    tls:
      ca_file: /system/secrets/etcd/ca.crt
      cert_file: /system/secrets/etcd/server.crt
      key_file: /system/secrets/etcd/server.key
managed:
  agent: true
{{- end }}

{{/* Sets a key unless it has a value. Unlike `merge`, it keeps `false`. Takes (list MAP KEY VALUE). */}}
{{- define "quorate.setDefault" -}}
{{- $map := index . 0 -}}
{{- if kindIs "invalid" (index $map (index . 1)) }}{{ $_ := set $map (index . 1) (index . 2) }}{{ end -}}
{{- end }}

{{/*
Completes .Values in place from `preset` and `monitoring.release`. Every template that reads what they change calls it first.
.Values.resolved then holds what has no value of its own: `etcd` (the preset's, if it is used), `agentPort` (if the
agents repair members) and `journalNode`.
*/}}
{{- define "quorate.resolve" -}}
{{- if not .Values.resolved -}}
  {{- /* `null` removes a value together with its default. */ -}}
  {{- range list "config" "podLabels" "podSecurityContext" "securityContext" }}{{ include "quorate.setDefault" (list $.Values . dict) }}{{ end -}}
  {{- include "quorate.setDefault" (list .Values.monitoring.dashboards "labels" dict) -}}
  {{- include "quorate.setDefault" (list .Values.monitoring.alertmanagerConfig "extraAlerts" list) -}}
  {{- /* `helm template` and Argo CD cannot read the cluster. */ -}}
  {{- $isUsed := or .Values.preset .Values.monitoring.release -}}
  {{- $_ := set .Values "resolved" (dict "isOnline" (and $isUsed (not (empty (lookup "v1" "Namespace" "" "kube-system"))))) -}}
  {{- if .Values.monitoring.release }}{{ include "quorate.resolveMonitoring" . }}{{ end -}}
  {{- if .Values.preset }}{{ include "quorate.resolvePreset" . }}{{ end -}}
  {{- if $isUsed -}}
    {{- $_ := merge .Values.config (dict "notify" (dict "group_by" "outage")) -}}
    {{- include "quorate.avoidMonitoringNodes" . -}}
  {{- end -}}
  {{- include "quorate.setDefault" (list .Values.cluster "mode" "observe") -}}
{{- end -}}
{{- end }}

{{- define "quorate.resolvePreset" -}}
{{- $presets := include "quorate.presets" . | fromYaml -}}
{{- $preset := index $presets .Values.preset -}}
{{- if not $preset -}}
  {{- fail (printf "Unknown preset %q. Set preset to one of: %s." .Values.preset (keys $presets | sortAlpha | join ", ")) -}}
{{- end -}}
{{- $cluster := .Values.cluster -}}
{{- if not $cluster.enabled }}{{ fail "A preset describes the cluster that the chart is installed in. Remove preset, or set cluster.enabled=true." }}{{ end -}}
{{- include "quorate.setDefault" (list $cluster "mode" "propose") -}}
{{- include "quorate.setDefault" (list $cluster "triggers" (list "alerts" "probes")) -}}
{{- include "quorate.setDefault" (list .Values.agent "enabled" (and $preset.agent (ne $cluster.mode "observe"))) -}}
{{- /* A node that runs short of memory must not evict the server, and a full cluster must make room for it. */ -}}
{{- $_ := set .Values "priorityClassName" (.Values.priorityClassName | default "system-cluster-critical") -}}
{{- with $preset.services }}{{ $_ := merge $cluster (dict "kubernetes" (dict "services" .)) }}{{ end -}}

{{- $nodes := list -}}
{{- $hasEtcd := and $preset.etcd (ne (toString $cluster.etcd) "false") -}}
{{- if and $hasEtcd .Values.resolved.isOnline -}}
  {{- range (lookup "v1" "Node" "" "").items -}}
    {{- if hasKey (.metadata.labels | default dict) $preset.etcd.nodeLabel }}{{ $nodes = append $nodes . }}{{ end -}}
  {{- end -}}
  {{- if not $nodes -}}
    {{- fail (printf "No node has the label %s, so the preset %s finds no etcd. Check the preset. If the cluster has another datastore, such as SQLite under k3s, set cluster.etcd=false." $preset.etcd.nodeLabel .Values.preset) -}}
  {{- end -}}
{{- end -}}
{{- with $nodes }}{{ include "quorate.checkDistribution" (list $.Values.preset (first .)) }}{{ end -}}
{{- /* Lets `kubectl exec` run the CLI. */ -}}
{{- if not (.Values.config.api).tokens -}}
  {{- $_ := set .Values "extraEnv" (prepend (.Values.extraEnv | default list) (dict "name" "QUORATE_TOKEN_FILE" "value" "/etc/quorate/tokens/oncall-token")) -}}
{{- end -}}
{{- if $hasEtcd -}}
  {{- $_ := set .Values.resolved "etcd" $preset.etcd -}}
  {{- include "quorate.resolveEtcd" . -}}
{{- else if eq (toString $cluster.etcd) "false" -}}
  {{- $_ := unset $cluster "etcd" -}}
{{- end -}}
{{- if not .Values.postgres }}{{ include "quorate.resolveJournal" (list . $nodes) }}{{ end -}}
{{- end }}

{{/* Fails if a node belongs to another distribution, which keeps its credentials elsewhere. Takes (list PRESET NODE). */}}
{{- define "quorate.checkDistribution" -}}
{{- $info := dig "status" "nodeInfo" dict (index . 1) -}}
{{- $found := regexFind "k3s|rke2|talos" (lower (print $info.kubeletVersion " " $info.osImage)) | default "kubeadm" -}}
{{- if ne $found (index . 0) -}}
  {{- fail (printf "The node %s does not run %s: it has kubelet %s on %s. Try preset=%s." (index . 1).metadata.name (index . 0) $info.kubeletVersion $info.osImage $found) -}}
{{- end -}}
{{- end }}

{{/* Runs the server beside an etcd member, where it can read that node's client credentials. */}}
{{- define "quorate.resolveEtcd" -}}
{{- $etcd := .Values.resolved.etcd -}}
{{- include "quorate.resolveMemberRepair" . -}}
{{- $section := dict "endpoints" (list "https://127.0.0.1:2379") "tls" dict -}}
{{- range $key, $_ := $etcd.tls }}{{ $_ := set $section.tls $key (print "/etc/quorate/etcd/" $key) }}{{ end -}}
{{- $_ := merge $section (pick $etcd "distribution" "scrape_port") -}}
{{- $_ := merge .Values.cluster (dict "etcd" $section) -}}
{{- include "quorate.resolveBackups" . -}}

{{- /* The port is open on the node's address. The server issues the certificate, because each render would make a new one. */ -}}
{{- if not (.Values.config.tls).cert_file -}}
  {{- $service := printf "%s.%s.svc" (include "quorate.fullname" .) .Release.Namespace -}}
  {{- $_ := merge .Values.config (dict "tls" (dict "self_signed" (dict "dir" "/var/lib/quorate/tls" "names" (list $service)))) -}}
  {{- $address := fromYaml "{name: QUORATE_TLS_NAME, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}" -}}
  {{- $_ := set .Values "extraEnv" (prepend (.Values.extraEnv | default list) $address) -}}
{{- end -}}

{{- /* The key is readable only by its owner. An upgraded journal belongs to the image's user. */ -}}
{{- if has (int .Values.podSecurityContext.runAsUser) (list 0 65532) -}}
  {{- $_ := set .Values.podSecurityContext "runAsUser" 0 -}}
  {{- $_ := set .Values.podSecurityContext "runAsNonRoot" false -}}
{{- end -}}
{{- $capabilities := .Values.securityContext.capabilities | default dict -}}
{{- $_ := set $capabilities "add" (append ($capabilities.add | default list) "DAC_OVERRIDE" | uniq) -}}
{{- $_ := set .Values.securityContext "capabilities" $capabilities -}}
{{- /* SELinux keeps an ordinary container from the node's files. Talos has a policy of its own, without this type. */ -}}
{{- if not (or (eq .Values.preset "talos") .Values.securityContext.seLinuxOptions .Values.podSecurityContext.seLinuxOptions) -}}
  {{- $_ := set .Values.securityContext "seLinuxOptions" (dict "type" "spc_t" "level" "s0") -}}
{{- end -}}
{{- include "quorate.requireNode" (list . (dict "key" $etcd.nodeLabel "operator" "Exists")) -}}
{{- include "quorate.tolerate" (list . "node-role.kubernetes.io/control-plane" "node-role.kubernetes.io/master" "node-role.kubernetes.io/etcd" "CriticalAddonsOnly") -}}
{{- if .Values.resolved.isOnline }}{{ include "quorate.checkPodSecurity" . }}{{ end -}}
{{- end }}

{{/* Schedules hourly backups with tiers, unless the user has set `keep` or the interval. Hourly backups would make
the user's `keep: 7` cover hours instead of days. */}}
{{- define "quorate.resolveBackups" -}}
{{- $isCustom := dig "etcd-backup" false (.Values.cluster.schedule | default dict) -}}
{{- range list .Values.cluster (.Values.config.cluster_defaults | default dict) -}}
  {{- $isCustom = or $isCustom ((.etcd).backups).keep (((.etcd).backups).s3).keep -}}
{{- end -}}
{{- $hourly := fromYaml "{schedule: {etcd-backup: 1h}, etcd: {backups: {keep: {hourly: 6, daily: 7, weekly: 2}}}}" -}}
{{- $_ := merge .Values.cluster (empty $isCustom | ternary $hourly (fromYaml "schedule: {etcd-backup: 24h}")) -}}
{{- end }}

{{/* Lets the agents repair etcd's members. Endpoints of the user's own may lead to an etcd outside the nodes. */}}
{{- define "quorate.resolveMemberRepair" -}}
{{- $members := .Values.resolved.etcd.members -}}
{{- $settings := .Values.agent.etcd | default dict -}}
{{- include "quorate.setDefault" (list $settings "enabled" (not (.Values.cluster.etcd).endpoints)) -}}
{{- if and $members .Values.agent.enabled $settings.enabled -}}
  {{- $port := $settings.port | default 9913 | int -}}
  {{- if has $port (list 2379 2380 2381 6443 9912 10250) }}{{ fail (printf "Set agent.etcd.port to a port that is free on the etcd nodes. %d is in use there." $port) }}{{ end -}}
  {{- $_ := set .Values.resolved "agentPort" $port -}}
  {{- $section := merge (omit $members "pki") (dict "agents" (dict "listen" (printf "[::]:%d" $port))) -}}
  {{- $_ := merge .Values.cluster (dict "etcd" $section) -}}
  {{- /* A node whose member is down seems unreachable. An eviction would take effect in the middle of its repair. */ -}}
  {{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
    {{- $_ := set $.Values "tolerations" (append ($.Values.tolerations | default list) (dict "key" . "operator" "Exists" "effect" "NoExecute")) -}}
  {{- end -}}
{{- else if and $members .Values.cluster.etcd -}}
  {{- /* Only agents use these keys, and the server refuses them without. */ -}}
  {{- $_ := set .Values.cluster "etcd" (omit .Values.cluster.etcd "data_dir" "wal_dir" "service") -}}
{{- end -}}
{{- end }}

{{/* Fails if Pod Security admission would refuse a pod that mounts the node's files. Helm would report success. */}}
{{- define "quorate.checkPodSecurity" -}}
{{- $name := .Release.Namespace -}}
{{- $namespace := lookup "v1" "Namespace" "" $name -}}
{{- $level := dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "" $namespace -}}
{{- $wasAdmitted := dig "spec" "hostNetwork" false (lookup "v1" "Pod" $name (print (include "quorate.fullname" .) "-0")) -}}
{{- $obstacle := "" -}}
{{- if has $level (list "baseline" "restricted") -}}
  {{- $obstacle = printf "the namespace's Pod Security level %s forbids" $level -}}
{{- else if not (or $level $wasAdmitted (eq $name "kube-system")) -}}
  {{- /* The API does not show the default level. RKE2 and k3s list the flags that set it on each node. */ -}}
  {{- if eq .Values.preset "talos" }}{{ $obstacle = "Talos forbids by default, except in kube-system" }}{{ end -}}
  {{- range (lookup "v1" "Node" "" "").items -}}
    {{- $flags := pick (.metadata.annotations | default dict) "rke2.io/node-args" "rke2.io/node-env" "k3s.io/node-args" | values | join " " -}}
    {{- if regexMatch `(--profile|RKE2_CIS_PROFILE)\W+cis|admission-(control-)?config-file` $flags -}}
      {{- $obstacle = printf "the CIS profile or admission configuration of the node %s may forbid" .metadata.name -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $obstacle -}}
  {{- $create := empty $namespace | ternary (printf "kubectl create namespace %s && " $name) "" -}}
  {{- fail (printf "The preset %s mounts the node's etcd credentials, which %s. Run: %skubectl label namespace %s pod-security.kubernetes.io/enforce=privileged --overwrite" $.Values.preset . $create $name) -}}
{{- end -}}
{{- end }}

{{/* Adds a condition to each required node selector term of the server's pod. Takes (list ROOT EXPRESSION). */}}
{{- define "quorate.requireNode" -}}
{{- $values := (index . 0).Values -}}
{{- $affinity := $values.affinity | default dict -}}
{{- $terms := (($affinity.nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms | default (list dict) -}}
{{- range $term := $terms -}}
  {{- $field := hasPrefix "metadata." (index $ 1).key | ternary "matchFields" "matchExpressions" -}}
  {{- $_ := set $term $field (append (index $term $field | default list) (index $ 1)) -}}
{{- end -}}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
{{- $_ := set $values "affinity" (mergeOverwrite $affinity (dict "nodeAffinity" $required)) -}}
{{- end }}

{{/* Takes (list ROOT TAINT_KEY…). */}}
{{- define "quorate.tolerate" -}}
{{- $values := (first .).Values -}}
{{- range rest . -}}
  {{- $_ := set $values "tolerations" (append ($values.tolerations | default list) (dict "key" . "operator" "Exists")) -}}
{{- end -}}
{{- end }}

{{/*
Chooses where a preset keeps the journal: where it already is, on a volume if the cluster can provide one, or else in a
directory on one of the etcd nodes. Takes (list ROOT ETCD_NODES).
*/}}
{{- define "quorate.resolveJournal" -}}
{{- $root := index . 0 -}}
{{- $nodes := index . 1 -}}
{{- $values := $root.Values -}}
{{- $name := include "quorate.fullname" $root -}}
{{- $node := $values.persistence.node -}}
{{- if $values.resolved.isOnline -}}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace (printf "journal-%s-0" $name) -}}
  {{- $record := lookup "v1" "ConfigMap" $root.Release.Namespace (print $name "-journal") -}}
  {{- if $claim -}}
    {{- if $node }}{{ fail (printf "The journal is in the claim %s. Remove persistence.node." $claim.metadata.name) }}{{ end -}}
    {{- if and $nodes $claim.spec.volumeName }}{{ include "quorate.checkVolumeNode" (list $claim.spec.volumeName $nodes) }}{{ end -}}
  {{- else if $record -}}
    {{- $node = $node | default $record.data.node -}}
  {{- else if not (or $node $values.persistence.storageClass) -}}
    {{- $classes := list -}}
    {{- $hasDefault := false -}}
    {{- range (lookup "storage.k8s.io/v1" "StorageClass" "" "").items -}}
      {{- $classes = append $classes .metadata.name -}}
      {{- if eq (dig "annotations" "storageclass.kubernetes.io/is-default-class" "" .metadata) "true" }}{{ $hasDefault = true }}{{ end -}}
    {{- end -}}
    {{- if and (not $hasDefault) $nodes -}}
      {{- $node = include "quorate.chooseJournalNode" (list $root $nodes) -}}
    {{- else if not $hasDefault -}}
      {{- fail (printf "The journal needs a volume, and the cluster has no default StorageClass. Set persistence.storageClass (found: %s), or postgres.url." (join ", " $classes | default "none")) -}}
    {{- end -}}
  {{- end -}}
  {{- $names := list -}}
  {{- range $nodes }}{{ $names = append $names .metadata.name }}{{ end -}}
  {{- if and $node $nodes (not (has $node $names)) -}}
    {{- fail (printf "The journal's node %s is not an etcd node of this cluster. Set persistence.node to one of: %s. The journal starts empty there unless you copy it." $node (join ", " $names)) -}}
  {{- end -}}
{{- end -}}
{{- if and $node $values.resolved.etcd -}}
  {{- $_ := set $values.resolved "journalNode" $node -}}
  {{- include "quorate.requireNode" (list $root (dict "key" "metadata.name" "operator" "In" "values" (list $node))) -}}
  {{- /* The pod can run nowhere else, so leaving a cordoned or unready node would only stop it. */ -}}
  {{- include "quorate.tolerate" (list $root "node.kubernetes.io/unschedulable" "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable") -}}
{{- else if and $node (not $values.persistence.node) -}}
  {{- fail (printf "The journal is on the node %s, which needs a preset with etcd. To start with an empty journal, uninstall the release and delete the ConfigMap %s-journal." $node $name) -}}
{{- end -}}
{{- end }}

{{/* The first ready node, preferably one without Prometheus and Alertmanager. Takes (list ROOT NODES). */}}
{{- define "quorate.chooseJournalNode" -}}
{{- $monitored := list -}}
{{- range (lookup "v1" "Pod" ((index . 0).Values.monitoring.namespace | default "monitoring") "").items -}}
  {{- if has (dig "labels" "app.kubernetes.io/name" "" .metadata) (list "prometheus" "alertmanager") -}}
    {{- $monitored = append $monitored .spec.nodeName -}}
  {{- end -}}
{{- end -}}
{{- $ranked := list -}}
{{- range index . 1 -}}
  {{- $isReady := false -}}
  {{- range (.status).conditions }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}{{ end -}}
  {{- $ranked = append $ranked (printf "%t/%t/%s" (not $isReady) (has .metadata.name $monitored) .metadata.name) -}}
{{- end -}}
{{- sortAlpha $ranked | first | base -}}
{{- end }}

{{/* Fails if a local volume would keep the pod off all of the nodes. Takes (list VOLUME_NAME NODES). */}}
{{- define "quorate.checkVolumeNode" -}}
{{- $affinity := dig "spec" "nodeAffinity" dict (lookup "v1" "PersistentVolume" "" (index . 0)) | toJson -}}
{{- $fits := not (contains "kubernetes.io/hostname" $affinity) -}}
{{- range index . 1 -}}
  {{- if contains (dig "labels" "kubernetes.io/hostname" .metadata.name .metadata | quote) $affinity }}{{ $fits = true }}{{ end -}}
{{- end -}}
{{- if not $fits -}}
  {{- fail (printf "The journal's volume %s is tied to a node without etcd, where the preset finds no credentials. Move the journal (see docs/reference/helm-chart.md), or set cluster.etcd=false." (index . 0)) -}}
{{- end -}}
{{- end }}

{{/*
The spec of the journal's claim template. Kubernetes refuses any change to it, so an installed one wins over the values.
Argo CD cannot read the installed one, so the defaults in values.yaml must never change either.
*/}}
{{- define "quorate.claimSpec" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) -}}
{{- with ($installed.spec).volumeClaimTemplates -}}
{{ toYaml (first .).spec }}
{{- else -}}
volumeMode: Filesystem
accessModes: [ReadWriteOnce]
{{- with .Values.persistence.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.persistence.size }}}
{{- end -}}
{{- end }}

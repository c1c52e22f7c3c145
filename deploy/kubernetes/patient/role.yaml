# Made by `quorate rbac`: the least that quorate needs in a cluster, for the playbooks that it was shown.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate
rules:
  # network-apply
  - apiGroups: ['']
    resources: [configmaps]
    verbs: [create, get, patch]
  # always
  - apiGroups: ['']
    resources: [namespaces]
    verbs: [get]
  # always, network-apply, network-restart, node-drain, node-join, node-join-revert, node-replace, node-restart-kubelet
  - apiGroups: ['']
    resources: [nodes]
    verbs: [delete, get, list, patch, watch]
  # node-drain, node-replace
  - apiGroups: ['']
    resources: [pods]
    verbs: [list]
  # node-drain, node-replace
  - apiGroups: ['']
    resources: [pods/eviction]
    verbs: [create]
  # network-apply, network-restart, node-drain, node-replace, node-restart-kubelet
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [create, get, list, patch]
  # node-drain, node-replace, node-restart-kubelet
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [kured]
    verbs: [get, patch]
  # etcd-rebuild-statefulset
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  # etcd-rebuild-statefulset, network-apply, network-restart
  - apiGroups: [argoproj.io]
    resources: [applications]
    verbs: [get, list, patch]
  # network-apply, network-restart, node-drain, node-replace, node-restart-kubelet
  - apiGroups: [cluster.x-k8s.io]
    resources: [machinehealthchecks]
    verbs: [get, list, patch]
  # network-apply, network-restart, node-drain, node-replace, node-restart-kubelet
  - apiGroups: [cluster.x-k8s.io]
    resources: [machines]
    verbs: [delete, get]
  # always, node-drain, node-replace, node-restart-kubelet
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, delete, get, list, patch]
  # always
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, get, patch]
  # etcd-rebuild-statefulset, network-apply, network-restart
  - apiGroups: [helm.toolkit.fluxcd.io]
    resources: [helmreleases]
    verbs: [get, list, patch]
  # etcd-rebuild-statefulset, network-apply, network-restart
  - apiGroups: [kustomize.toolkit.fluxcd.io]
    resources: [kustomizations]
    verbs: [get, list, patch]
  # network-apply, network-restart, node-drain, node-replace, node-restart-kubelet
  - apiGroups: [remediation.medik8s.io]
    resources: [nodehealthchecks]
    verbs: [get, list, patch]
  # node-drain, node-replace, node-restart-kubelet
  - apiGroups: [upgrade.cattle.io]
    resources: [plans]
    verbs: [list]

# Whoever may make pods in a namespace may read its secrets: so this is given there alone, and not by `quorate rbac`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: quorate-statefulset, namespace: etcd}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, patch]}
  - {apiGroups: [''], resources: [pods], verbs: [get, create, delete]}
  - {apiGroups: [''], resources: [pods/exec, pods/portforward], verbs: [get, create]}
  - {apiGroups: [''], resources: [persistentvolumeclaims], verbs: [get]}
  - {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, patch, delete]}
  - {apiGroups: [druid.gardener.cloud], resources: [etcds], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: quorate-statefulset, namespace: etcd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: quorate-statefulset}
subjects: [{kind: ServiceAccount, name: quorate, namespace: quorate}]
---
# Whether a kubelet is heard.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: quorate-statefulset, namespace: kube-node-lease}
rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: quorate-statefulset, namespace: kube-node-lease}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: quorate-statefulset}
subjects: [{kind: ServiceAccount, name: quorate, namespace: quorate}]
---
# Whether a volume is gone, or was retained.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-statefulset}
rules: [{apiGroups: [''], resources: [persistentvolumes], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-statefulset}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: quorate-statefulset}
subjects: [{kind: ServiceAccount, name: quorate, namespace: quorate}]

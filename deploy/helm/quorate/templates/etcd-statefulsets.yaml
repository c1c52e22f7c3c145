{{- include "quorate.resolve" . -}}
{{/* The roles and admission policies of deploy/kubernetes/statefulset, with the names of each StatefulSet filled in. */}}
{{- if .Values.rbac.create }}
{{- range $set := .Values.rbac.etcdStatefulSets }}
{{- range list "roles" "policy" }}
---
{{ $.Files.Get (printf "files/kubernetes/statefulset/%s.yaml" .)
  | replace "quorate-statefulset" (printf "%s.%s.%s" (include "quorate.globalName" $) $set.namespace $set.name)
  | replace "namespace: etcd}" (printf "namespace: %q}" $set.namespace)
  | replace "metadata.name: etcd}" (printf "metadata.name: %q}" $set.namespace)
  | replace "{name: etcd," (printf "{name: %q," $set.name)
  | replace "{kind: ServiceAccount, name: quorate, namespace: quorate}" (include "quorate.subject" $)
  | replace "serviceaccount:quorate:quorate" (printf "serviceaccount:%s:%s" $.Release.Namespace (include "quorate.serviceAccount" $))
}}
{{- end }}
{{- end }}
{{- end }}

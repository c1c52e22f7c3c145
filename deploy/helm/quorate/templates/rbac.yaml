{{- include "quorate.resolve" . -}}
{{- if and .Values.rbac.create (include "quorate.inCluster" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "quorate.globalName" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
rules: {{- include "quorate.roleRules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "quorate.globalName" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "quorate.globalName" . }}}
subjects: [{{ include "quorate.subject" . }}]
{{- end }}

{{- include "quorate.resolve" . -}}
{{/* GKE admits pods of a critical priority class only in a namespace that has a quota for that class. */}}
{{- $classes := dict .Release.Namespace .Values.priorityClassName }}
{{- if .Values.agent.enabled }}{{ $_ := set $classes .Values.agent.namespace .Values.agent.priorityClassName }}{{ end }}
{{- range $namespace, $class := $classes }}
{{- if and (has $class (list "system-cluster-critical" "system-node-critical")) (dig "create" true ($.Values.resourceQuota | default dict)) }}
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "quorate.fullname" $ }}-critical-pods
  namespace: {{ quote $namespace }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [{{ $class }}]}]
{{- end }}
{{- end }}

{{- include "quorate.resolve" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quorate.metadata" . | nindent 2 }}
data:
  quorate.yaml: | {{- include "quorate.config" . | nindent 4 }}
---
{{- $files := dict }}
{{- range $name, $rule := .Values.rules }}
  {{- $file := print (regexReplaceAll `\.ya?ml$` $name "") ".yaml" }}
  {{- if hasKey $files $file }}{{ fail (printf "Two entries of rules would both be named %s. Rename one." $file) }}{{ end }}
  {{- $_ := set $files $file (kindIs "string" $rule | ternary $rule (toYaml $rule)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}-rules
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data: {{- toYaml $files | nindent 2 }}

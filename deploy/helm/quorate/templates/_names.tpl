{{/* A StatefulSet with a name of more than 52 characters cannot create pods. */}}
{{- define "quorate.fullname" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-quorate") (contains "quorate" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The name of objects outside the release's namespace, where releases of the same name would collide. */}}
{{- define "quorate.globalName" -}}
{{ include "quorate.fullname" . }}-{{ .Release.Namespace }}
{{- end }}

{{- define "quorate.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "quorate.fullname" .) }}
{{- end }}

{{- define "quorate.subject" -}}
{kind: ServiceAccount, name: {{ include "quorate.serviceAccount" . | quote }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}

{{- define "quorate.tokenSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "quorate.fullname" .) "-tokens") }}
{{- end }}

{{- define "quorate.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- required "Set image.repository to an image built from deploy/Containerfile. See docs/start/helm.md." .Values.image.repository -}}
:{{ kindIs "string" $tag | ternary $tag (int64 $tag) }}
{{- end }}

{{- define "quorate.scheme" -}}
{{ if (.Values.config.tls).cert_file }}https{{ else }}http{{ end }}
{{- end }}

{{- define "quorate.webhookUrl" -}}
{{ include "quorate.scheme" . }}://{{ include "quorate.fullname" . }}.{{ .Release.Namespace }}.svc:9912/api/v1/webhook
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "quorate.metadata" -}}
name: {{ include "quorate.fullname" . }}
namespace: {{ quote .Release.Namespace }}
labels: {{- include "quorate.labels" . | nindent 2 }}
{{- end }}

{{- define "quorate.monitoringMetadata" -}}
{{ mergeOverwrite (include "quorate.metadata" . | fromYaml) (dict "labels" .Values.monitoring.labels) | toYaml }}
{{- end }}

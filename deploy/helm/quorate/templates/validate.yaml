{{- include "quorate.resolve" . -}}
{{/* Checks that the values schema cannot express. This template produces no object. */}}
{{- if and .Values.agent.enabled (eq .Values.agent.namespace .Release.Namespace) }}
  {{- fail "Set agent.namespace to a namespace other than the release's. The agent's namespace admits privileged pods." }}
{{- end }}
{{- if and .Values.ingress.enabled (not .Values.ingress.host) }}
  {{- fail "Set ingress.host to the DNS name of the web UI." }}
{{- end }}
{{- $ports := list "http" }}
{{- range (.Values.service).extraPorts }}{{ $ports = append $ports .name }}{{ end }}
{{- if not (has (.Values.ingress.port | default "http") $ports) }}
  {{- fail "Set ingress.port to http, or to the name of a port in service.extraPorts." }}
{{- end }}
{{- if and .Values.monitoring.alertmanagerConfig.enabled (.Values.config.webhook).auth }}
  {{- fail "monitoring.alertmanagerConfig sends the chart's webhook token. Remove config.webhook.auth, or configure the receiver yourself." }}
{{- end }}
{{- if and (or (gt (int .Values.replicas) 1) .Values.postgres) (not .Values.postgres.url) }}
  {{- fail "Set postgres.url: replicas share a PostgreSQL database. See docs/operate/server.md." }}
{{- end }}
{{- if and .Values.persistence.node (not .Values.resolved.journalNode) }}
  {{- fail "persistence.node needs a preset with etcd, and no postgres. Remove it." }}
{{- end }}

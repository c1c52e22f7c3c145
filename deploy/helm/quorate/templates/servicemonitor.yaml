{{- include "quorate.resolve" . -}}
{{- if .Values.monitoring.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "quorate.monitoringMetadata" . | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ .Values.monitoring.serviceMonitor.interval }}
      # The `cluster` label names the target cluster, which may not be the one that quorate runs in.
      honorLabels: true
      {{- if (.Values.config.tls).cert_file }}
      scheme: https
      tlsConfig: {{- toYaml .Values.monitoring.tlsConfig | nindent 8 }}
      {{- end }}
{{- end }}

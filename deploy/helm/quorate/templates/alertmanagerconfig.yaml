{{- include "quorate.resolve" . -}}
{{- if .Values.monitoring.alertmanagerConfig.enabled }}
{{- $shipped := "[eE]tcd.*|Kube(rnetes)?(Node|API|Api|Etcd).*|ApiServerNotReachable|NoLeader|InsufficientMembers" }}
apiVersion: monitoring.coreos.com/v1alpha1
kind: AlertmanagerConfig
metadata: {{- include "quorate.monitoringMetadata" . | nindent 2 }}
spec:
  route:
    receiver: quorate
    matchers:
      - name: alertname
        matchType: "=~"
        value: {{ concat (list $shipped "QuorateHeartbeat") .Values.monitoring.alertmanagerConfig.extraAlerts | join "|" | quote }}
    groupBy: [cluster, alertname]
    groupWait: 5s
    groupInterval: 1m
    repeatInterval: 4h
    continue: true
    routes:
      - receiver: quorate
        matchers: [{name: alertname, matchType: "=", value: QuorateHeartbeat}]
        repeatInterval: 4m
  receivers:
    - name: quorate
      webhookConfigs:
        - url: {{ include "quorate.webhookUrl" . }}
          sendResolved: true
          httpConfig:
            authorization:
              credentials: {name: {{ include "quorate.tokenSecret" . | quote }}, key: webhook-token}
            {{- if (.Values.config.tls).cert_file }}
            tlsConfig: {{- toYaml .Values.monitoring.tlsConfig | nindent 14 }}
            {{- end }}
{{- end }}

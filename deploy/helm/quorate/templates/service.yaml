{{- include "quorate.resolve" . -}}
{{- define "quorate.serviceSpec" -}}
selector: {{- include "quorate.selector" . | nindent 2 }}
ports:
  - {name: http, port: 9912, targetPort: http}
  {{- with (.Values.service).extraPorts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata: {{- include "quorate.metadata" . | nindent 2 }}
spec: {{- include "quorate.serviceSpec" . | nindent 2 }}
  {{- if le (int .Values.replicas) 1 }}
  # There is no other pod to prefer, and an unready one can still show what is wrong.
  publishNotReadyAddresses: true
  {{- else }}
---
# Reaches the replicas when none is ready. Its labels keep the ServiceMonitor from scraping them twice.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}-doctor
  namespace: {{ quote .Release.Namespace }}
  labels: {{- set (include "quorate.labels" . | fromYaml) "app.kubernetes.io/name" "quorate-doctor" | toYaml | nindent 4 }}
spec: {{- include "quorate.serviceSpec" . | nindent 2 }}
  publishNotReadyAddresses: true
  {{- end }}
{{- with .Values.resolved.agentPort }}
---
# Gives the agents the address of every replica. A replica on a node without an API server does not count as ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" $ }}-agents
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- set (include "quorate.labels" $ | fromYaml) "app.kubernetes.io/name" "quorate-agents" | toYaml | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" $ | nindent 4 }}
  ports: [{name: agents, port: {{ . }}, targetPort: agents}]
{{- end }}

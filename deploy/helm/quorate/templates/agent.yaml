{{- include "quorate.resolve" . -}}
{{- define "quorate.agentMetadata" -}}
name: {{ include "quorate.fullname" . }}-agent
namespace: {{ quote .Values.agent.namespace }}
labels: {{- include "quorate.labels" . | nindent 2 }}
{{- end }}

{{/* quorate finds the agent's pods by this name. */}}
{{- define "quorate.agentSelector" -}}
app.kubernetes.io/name: quorate-agent
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- if .Values.agent.enabled }}
{{- if .Values.agent.createNamespace }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote .Values.agent.namespace }}
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
{{- end }}
# The pods listen on no port. quorate starts the agent in one through the exec API, except that the pods beside etcd's
# members connect to quorate: an exec needs the node's API server, which needs that member.
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "quorate.agentMetadata" . | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "quorate.agentSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorate.agentSelector" . | fromYaml) (.Values.agent.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.agent.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      hostPID: true
      hostNetwork: true
      {{- if .Values.resolved.agentPort }}
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- pick .Values.agent "priorityClassName" "nodeSelector" "tolerations" | toYaml | nindent 6 }}
      affinity: {{- include "quorate.agentAffinity" . | nindent 8 }}
      {{- with .Values.agent.extraVolumes }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.agent.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.resolved.agentPort }}
          command:
            - quorate
            - dial
            - --host={{ include "quorate.fullname" $ }}-agents.{{ $.Release.Namespace }}.svc
            - --port={{ . }}
            - --pki=/proc/1/root{{ $.Values.resolved.etcd.members.pki }}
            - quorate-agent
          {{- else }}
          command: [sleep, infinity]
          {{- end }}
          securityContext: {privileged: true, runAsUser: 0, readOnlyRootFilesystem: true}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          {{- with .Values.agent.extraVolumeMounts }}
          volumeMounts: {{- toYaml . | nindent 12 }}
          {{- end }}
        {{- with .Values.agent.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "quorate.agentMetadata" . | nindent 2 }}
rules:
  - {apiGroups: [''], resources: [pods], verbs: [list]}
  - {apiGroups: [''], resources: [pods/exec], verbs: [create, get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "quorate.agentMetadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "quorate.fullname" . }}-agent}
subjects: [{{ include "quorate.subject" . }}]
{{- end }}
{{- end }}

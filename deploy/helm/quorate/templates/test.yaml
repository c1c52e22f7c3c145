{{- include "quorate.resolve" . }}
{{- if include "quorate.hasTest" . }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quorate.fullname" . }}-test
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "quorate.testLabels" . | nindent 4 }}
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: before-hook-creation}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  serviceAccountName: {{ include "quorate.serviceAccount" . | quote }}
  enableServiceLinks: false
  securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
  {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if .Values.resolved.etcd }}
  # Beside the server, the token never leaves the node.
  hostNetwork: true
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
  {{- else if (.Values.affinity).nodeAffinity }}
  affinity: {nodeAffinity: {{ toJson .Values.affinity.nodeAffinity }}}
  {{- end }}
  containers:
    - name: doctor
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - doctor
        - --token-file=/etc/quorate/tokens/oncall-token
        {{- if not .Values.resolved.etcd }}
        - --server=http://{{ include "quorate.fullname" . }}.{{ .Release.Namespace }}.svc:9912
        - --allow-plain-http
        {{- end }}
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      volumeMounts:
        - {name: tokens, mountPath: /etc/quorate/tokens, readOnly: true}
  volumes:
    - name: tokens
      secret: {secretName: {{ include "quorate.tokenSecret" . | quote }}, defaultMode: 0400}
{{- end }}

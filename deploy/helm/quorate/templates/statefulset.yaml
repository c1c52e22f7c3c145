{{- include "quorate.resolve" . -}}
{{- /* Beside etcd, replicas have no journal but still need a directory for backups and their certificate. */ -}}
{{- $usesNodeDisk := or .Values.resolved.journalNode (and .Values.postgres .Values.resolved.etcd) -}}
# The embedded store has a single writer. A StatefulSet never starts a second pod while the first may still be running.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "quorate.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  {{- if .Values.postgres }}
  # A pod on a lost node must not keep the others from starting.
  podManagementPolicy: Parallel
  {{- end }}
  serviceName: {{ include "quorate.fullname" . }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorate.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "quorate.serviceAccount" . | quote }}
      automountServiceAccountToken: {{ include "quorate.inCluster" . | default "false" }}
      enableServiceLinks: false
      {{- if .Values.resolved.etcd }}
      # etcd's loopback address is the same on every node, and works without the network plugin.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if and .Values.postgres (not .Values.topologySpreadConstraints) }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quorate.selector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, /etc/quorate/config/quorate.yaml, --log-format, json]
          {{- $env := .Values.extraEnv }}
          {{- if .Values.postgres }}
          {{- $env = prepend $env (fromYaml "{name: QUORATE_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}") }}
          {{- end }}
          {{- with $env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: http, containerPort: 9912}
            {{- with .Values.resolved.agentPort }}
            - {name: agents, containerPort: {{ . }}}
            {{- end }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          livenessProbe:
            httpGet: {path: /-/healthy, port: http{{ if (.Values.config.tls).cert_file }}, scheme: HTTPS{{ end }}}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /-/ready, port: http{{ if (.Values.config.tls).cert_file }}, scheme: HTTPS{{ end }}}
            periodSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- if or $usesNodeDisk (not .Values.postgres) }}
            - {name: journal, mountPath: /var/lib/quorate}
            {{- end }}
            - {name: config, mountPath: /etc/quorate/config, readOnly: true}
            - {name: rules, mountPath: /etc/quorate/rules, readOnly: true}
            - {name: tokens, mountPath: /etc/quorate/tokens, readOnly: true}
            {{- range $key, $_ := (.Values.resolved.etcd).tls }}
            - {name: etcd-{{ kebabcase $key }}, mountPath: /etc/quorate/etcd/{{ $key }}, readOnly: true}
            {{- end }}
            {{- if .Values.secrets }}
            - {name: secret, mountPath: /etc/quorate/secret, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "quorate.fullname" . }}}
        - name: rules
          projected:
            sources:
              - configMap: {name: {{ include "quorate.fullname" . }}-rules}
              {{- range .Values.rulesConfigMaps }}
              - configMap: {name: {{ quote . }}}
              {{- end }}
        - name: tokens
          secret: {secretName: {{ include "quorate.tokenSecret" . | quote }}, defaultMode: 0400}
        {{- if $usesNodeDisk }}
        - name: journal
          hostPath: {path: /var/lib/quorate-{{ .Release.Namespace }}/{{ include "quorate.fullname" . }}, type: DirectoryOrCreate}
        {{- end }}
        {{- range $key, $path := (.Values.resolved.etcd).tls }}
        {{- /* Talos's kubelet runs in a container, where it cannot see the file to check its type. */}}
        - name: etcd-{{ kebabcase $key }}
          hostPath: {path: {{ $path }}{{ if ne $.Values.preset "talos" }}, type: File{{ end }}}
        {{- end }}
        {{- with .Values.secrets }}
        - name: secret
          projected:
            defaultMode: 0400
            sources:
              {{- range . }}
              - secret: {name: {{ quote . }}}
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if not (or .Values.postgres .Values.resolved.journalNode) }}
  volumeClaimTemplates:
    # The API server fills in the type and volumeMode. Argo CD stays out of sync unless they are written here.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: journal}
      spec: {{- include "quorate.claimSpec" . | nindent 8 }}
  {{- end }}

# See docs/start/helm.md for examples.

# The distribution of this cluster: kubeadm, k3s, rke2, talos or managed. It supplies the values that are commented out below.
preset: ""

image:
  # The published chart names its own image. With the chart of a checkout, build one from deploy/Containerfile.
  repository: ""
  # Defaults to the chart's appVersion. VERSION-fence-agents also has Debian's fence agents.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
fullnameOverride: ""

# The cluster that the chart is installed in. Besides `enabled`, it accepts every key of a cluster entry in quorate.yaml.
cluster:
  enabled: true
  name: local
  # `observe` only reports, `propose` asks for approval, and `auto` repairs without asking.
  # Defaults to `propose` with a preset, otherwise to `observe`.
  # mode: observe
  # `false` makes a preset leave etcd alone.
  # etcd: {}
  kubernetes:
    in_cluster: true

# More than one needs `postgres.url`. Run one for each shard, and at least one standby.
replicas: 1
# The keys of `store.postgres` in quorate.yaml. With a `url`, the pods have no volume. See docs/operate/server.md.
postgres: {}

# Top-level keys of quorate.yaml, such as `notify` or more `clusters`. The chart sets `listen` and `store`.
config: {}

# Your own responses, playbooks, hooks and overrides by name, each as YAML text or a map.
rules: {}
# Names of existing ConfigMaps with more rule files.
rulesConfigMaps: []

auth:
  # An existing Secret with the keys `webhook-token` and `oncall-token`. By default the chart generates one.
  existingSecret: ""
# Names of existing Secrets. Each key becomes a file in /etc/quorate/secret.
secrets: []

serviceAccount:
  create: true
  # Defaults to the name of the StatefulSet.
  name: ""
  annotations: {}

rbac:
  # The ClusterRole follows the cluster's mode: in `observe` it only reads, and writes events.
  create: true
  # ClusterRole rules for your own playbooks. `quorate rbac PATH` prints them.
  extraRules: []
  # etcd StatefulSets in this cluster that quorate may repair, each as {namespace, name}. Needs Kubernetes 1.30.
  etcdStatefulSets: []

# A privileged DaemonSet through which quorate restarts services on nodes without SSH.
agent:
  # Defaults to true with any preset but `talos`, unless `cluster.mode` is `observe`.
  # enabled: false
  # With preset=kubeadm, the agents also start, restart and replace etcd's members.
  etcd:
    # Defaults to true, unless you set `cluster.etcd.endpoints`.
    # enabled: false
    # The port of the server's node to which the agents of the etcd nodes connect.
    port: 9913
  namespace: quorate-agent
  createNamespace: true
  priorityClassName: system-node-critical
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  # Virtual and Fargate nodes, and nodes labelled quorate.dev/agent=false, are always left out.
  affinity: {}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
  podLabels: {}
  podAnnotations: {}
  extraContainers: []
  extraInitContainers: []
  extraVolumes: []
  extraVolumeMounts: []

# GKE admits pods of the system-*-critical priority classes only under a ResourceQuota. The chart's has no practical limit.
resourceQuota:
  create: true

# The journal's volume. `size` and `storageClass` apply at installation. See docs/reference/helm-chart.md to change them later.
persistence:
  size: 2Gi
  # Defaults to the cluster's default StorageClass.
  storageClass: ""
  # With a preset that has etcd: keeps the journal on this etcd node's disk instead of a volume.
  # The chart chooses a node if the cluster has no default StorageClass.
  node: ""

service:
  # More Service ports, for sidecars. The NetworkPolicy opens them to `allowedNamespaces`.
  extraPorts: []

# Publishes the web UI and the API, and sets `external_url` to https://HOST.
ingress:
  enabled: false
  host: ""
  className: ""
  # Leave this empty if the ingress controller or a load balancer supplies the certificate.
  tlsSecret: ""
  # `http`, or the name of a port in `service.extraPorts`, such as that of an authenticating proxy.
  port: http
  annotations: {}

networkPolicy:
  enabled: true
  # Namespaces that may connect: those of Prometheus, Alertmanager and your ingress controller.
  allowedNamespaces: [monitoring]
  # Additional NetworkPolicy rules. Egress to the URLs in `cluster`, `config`, `rules` and `extraEnv` is already allowed.
  extraIngress: []
  extraEgress: []

monitoring:
  # The release name of your kube-prometheus-stack. It enables serviceMonitor, prometheusRule and dashboards, and makes
  # quorate read the stack's Prometheus, alerts and silences.
  release: ""
  # The stack's namespace. The chart looks it up, or assumes `monitoring` if it cannot read the cluster.
  namespace: ""
  # More labels by which the Prometheus Operator selects objects.
  labels: {}
  # How Prometheus and Alertmanager verify quorate when `config.tls` is set, in the operator's format.
  tlsConfig: {}
  serviceMonitor:
    # enabled: false
    interval: 15s
  prometheusRule:
    # enabled: false
    # `supplement` has the etcd and node alerts that kube-prometheus-stack lacks. Without the stack, add `etcd` and `kubernetes`.
    groups: [quorate, supplement]
  dashboards:
    # enabled: false
    # Defaults to the release's namespace.
    namespace: ""
    labels: {grafana_dashboard: "1"}
    annotations: {}
  alertmanagerConfig:
    # Routes alerts to the webhook, which `release` makes unnecessary. Read docs/reference/helm-chart.md first:
    # Alertmanager needs a matcher strategy and a catch-all route.
    enabled: false
    # Names of the alerts that your own responses match, as regular expressions.
    extraAlerts: []

# Settings of the server's pod.
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
# Keep this above `config.shutdown_grace`.
terminationGracePeriodSeconds: 60
podLabels: {}
podAnnotations: {}
# Defaults to system-cluster-critical with a preset.
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# By default, replicas are spread over zones and nodes where possible.
topologySpreadConstraints: []
extraEnv: []
extraContainers: []
extraInitContainers: []
extraVolumes: []
extraVolumeMounts: []

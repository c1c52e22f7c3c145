# yaml-language-server: $schema=../schemas/response.schema.json
# Many kubelets report not ready while the API is available, which suggests a shared cause such as the pod network.
apiVersion: quorate/v1
kind: Response
metadata:
  name: network-down
  description: Many nodes are not ready while the API and etcd are available.
spec:
  about: network
  subject: [cluster]
  signals:
    not_ready: '{alertname=~"KubeNodeNotReady|KubernetesNodeNotReady", node!=""}'
  when: 'signals.not_ready.firing > 2'
  memory: 30m
  stale_after: 8h5m

  grace: {for: 2m, samples: 8, max_gap: 30s}
  # Above the limit of `node-not-ready`. Unreachable nodes do not count, because their kubelets would restart no pod.
  confirm: 'size(nodes.filter(n, has(nodes[n].verdict) && nodes[n].verdict == "not_ready")) * 100 > size(nodes) * 40'

  guards:
    cooldown: 30m
    backoff: {initial: 10m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 2, per: 24h, then: escalate}

  ladder:
    - {playbook: network-restart, mode: propose}      # also affects healthy nodes
    # The restart did not help, or the DaemonSet is missing.
    - playbook: network-apply
      mode: propose
      with: {file: "${cluster.labels.network_manifest}", sha256: "${cluster.labels.network_sha256}"}
      when: 'has(cluster.labels.network_manifest) && has(cluster.labels.network_sha256)'

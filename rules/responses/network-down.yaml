# yaml-language-server: $schema=../schemas/response.schema.json
# Many kubelets say at once that their nodes are not ready, and the API answers: no single node is to blame.
apiVersion: quorate/v1
kind: Response
metadata:
  name: network-down
  description: Many nodes are not ready at once while the API and etcd are well.
spec:
  about: network
  subject: [cluster]
  signals:
    not_ready: '{alertname=~"KubeNodeNotReady|KubernetesNodeNotReady", node!=""}'
  when: 'signals.not_ready.firing > 2'
  memory: 30m
  stale_after: 8h5m

  grace: {for: 2m, samples: 8, max_gap: 30s}
  # More than `node-not-ready` repairs one by one. Not those that are silent: their kubelets would restart no pod.
  confirm: 'size(nodes.filter(n, has(nodes[n].verdict) && nodes[n].verdict == "not_ready")) * 100 > size(nodes) * 40'

  guards:
    cooldown: 30m
    backoff: {initial: 10m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 2, per: 24h, then: escalate}

  ladder:
    - {playbook: network-restart, mode: propose}      # it reaches the nodes that work, too
    # A restart did not help, or there is nothing left to restart.
    - playbook: network-apply
      mode: propose
      with: {file: "${cluster.labels.network_manifest}", sha256: "${cluster.labels.network_sha256}"}
      when: 'has(cluster.labels.network_manifest) && has(cluster.labels.network_sha256)'

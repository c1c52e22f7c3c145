# yaml-language-server: $schema=../schemas/response.schema.json
apiVersion: quorate/v1
kind: Response
metadata:
  name: node-not-ready
  description: A node is not ready while the API and etcd are available.
spec:
  about: node
  subject: [cluster, node]          # KubeNode* alerts carry the node in `node`; `instance` is kube-state-metrics
  signals:
    not_ready: '{alertname=~"KubeNodeNotReady|KubeNodeUnreachable|KubeNodeHeartbeatLost|KubernetesNodeNotReady", node!=""}'
  when: 'signals.not_ready.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 2m, samples: 8, max_gap: 30s}
  # While the API server is down, node status is stale, so the verdict is unknown and the fault is not confirmed.
  confirm: 'nodes[subject.node].verdict in ["not_ready", "unreachable"]'

  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}
    max_unhealthy_nodes: 40%

  # Different nodes are repaired at the same time. Control plane nodes take turns.
  concurrency: {limit: 10%, min: 2, max: 20}

  # While etcd has lost its quorum, `etcd-quorum-lost` inhibits this response.
  ladder:
    - playbook: node-restart-kubelet
      with: {node: "${subject.node}"}
      when: 'hosts[nodes[subject.node].host].reachable'      # a restart needs access to the host
    # The restart did not help. `mode: propose` requires approval even in auto mode. If the request of an `optional`
    # rung is denied or expires, the ladder continues.
    - playbook: node-reboot
      mode: propose
      optional: true
      with: {node: "${subject.node}"}
      when: 'hosts[nodes[subject.node].host].reachable'
    # The machine is dead or hangs, and its power controller answers.
    - playbook: node-fence
      mode: propose
      optional: true
      with: {node: "${subject.node}"}
      when: >-
        cluster.has_power && nodes[subject.node].verdict == "unreachable"
        && !hosts[nodes[subject.node].host].reachable && has(hosts[nodes[subject.node].host].power)
    # The node has not recovered.
    - playbook: node-replace
      mode: propose
      after: 15m
      with: {node: "${subject.node}"}
      when: 'has(cluster.labels.machines) && cluster.labels.machines == "cluster-api"'
    - playbook: node-drain
      mode: propose
      after: 15m
      with: {node: "${subject.node}"}

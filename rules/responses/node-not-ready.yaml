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
  let:
    machine: 'hosts[nodes[subject.node].host]'
    is_dead: 'nodes[subject.node].verdict == "unreachable" && !machine.reachable'
  # While the API server is down, node status is stale, so the verdict is unknown and the fault is not confirmed.
  confirm: 'nodes[subject.node].verdict in ["not_ready", "unreachable"]'
  silenced_by:
    KubeNodeNotReady: 'true'
    KubernetesNodeNotReady: 'true'
    KubeNodeUnreachable: 'nodes[subject.node].verdict == "unreachable"'
    KubeNodeHeartbeatLost: 'nodes[subject.node].verdict == "unreachable"'

  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}
    max_unhealthy_nodes: 40%

  # Different nodes are repaired at the same time. Control plane nodes take turns.
  concurrency: {limit: 10%, min: 2, max: 20}

  return_to_service: 5m

  # While etcd has lost its quorum, `etcd-quorum-lost` inhibits this response.
  ladder:
    - playbook: node-restart-kubelet
      retry: true
      with: {node: "${subject.node}"}
      when: 'machine.reachable'      # a restart needs access to the host
    # The restart did not help. `mode: propose` requires approval even in auto mode. If the request of an `optional`
    # rung is denied, the ladder continues.
    - playbook: node-reboot
      mode: propose
      optional: true
      with: {node: "${subject.node}"}
      when: 'machine.reachable'
    # The machine is dead or hangs, and its power controller answers.
    - playbook: node-fence
      mode: propose
      optional: true
      retry: true
      with: {node: "${subject.node}"}
      let:
        has_pods: 'has(nodes[subject.node].stuck_pods) && size(nodes[subject.node].stuck_pods) > 0'
      when: 'cluster.has_power && is_dead && has(machine.power) && (has_pods || !nodes[subject.node].cordoned)'
    # Pods are stuck, and quorate cannot switch the machine off. Replacing the machine frees them instead.
    - playbook: node-release
      mode: propose
      optional: true
      retry: true
      with: {node: "${subject.node}"}
      let:
        answers: 'has(nodes[subject.node].host) && hosts[nodes[subject.node].host].reachable'
        has_machine: 'has(cluster.labels.machines) && cluster.labels.machines == "cluster-api"'
        is_karpenter: 'has(nodes[subject.node].labels) && "karpenter.sh/nodepool" in nodes[subject.node].labels'
      when: 'size(nodes[subject.node].stuck_pods) > 0 && !answers && !has_machine && !is_karpenter'
    # The node has not recovered.
    - playbook: node-replace
      mode: propose
      after: 15m
      with: {node: "${subject.node}"}
      let:
        has_machine: 'has(cluster.labels.machines) && cluster.labels.machines == "cluster-api"'
        is_karpenter: 'has(nodes[subject.node].labels) && "karpenter.sh/nodepool" in nodes[subject.node].labels'
      when: 'has_machine || is_karpenter'
    - playbook: node-drain
      mode: propose
      after: 15m
      with: {node: "${subject.node}"}
      when: '!nodes[subject.node].cordoned'
  approval: {renew: true}

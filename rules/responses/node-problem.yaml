# yaml-language-server: $schema=../schemas/response.schema.json
# A node is ready but broken. The cluster's `kubernetes.conditions` table gives the remedy for each condition.
apiVersion: quorate/v1
kind: Response
metadata:
  name: node-problem
  description: A node reports a lasting problem, or keeps changing between ready and not ready.
spec:
  about: node
  subject: [cluster, node]
  signals:
    problem: '{alertname=~"KubeNodeProblem|KubeNodeDiskPressure|KubeNodePressure|KubeNodeReadinessFlapping", node!=""}'
  when: 'signals.problem.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 1m, samples: 4, max_gap: 30s}
  confirm: 'size(nodes[subject.node].problems) > 0'
  silenced_by:                      # the most serious problem decides
    KubeNodeDiskPressure: 'nodes[subject.node].problems[0] == "DiskPressure"'
    KubeNodePressure: 'nodes[subject.node].problems[0] in ["DiskPressure", "MemoryPressure", "PIDPressure"]'
    KubeNodeReadinessFlapping: 'nodes[subject.node].problems[0] == "ReadinessFlapping"'
    KubeNodeProblem: '!(nodes[subject.node].problems[0] in ["DiskPressure", "ReadinessFlapping"])'

  guards:
    cooldown: 15m
    backoff: {initial: 5m, factor: 2, max: 2h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}
    max_unhealthy_nodes: 40%
  concurrency: {limit: 10%, min: 2, max: 20}
  return_to_service: 5m

  # The node still runs workloads, so every repair drains it first, and needs approval.
  ladder:
    - playbook: node-diagnose
      diagnostic: true
      optional: true
      with: {node: "${subject.node}"}
      when: 'nodes[subject.node].remedy == "diagnose"'
    - playbook: node-reboot
      mode: propose
      optional: true
      with: {node: "${subject.node}"}
      when: 'nodes[subject.node].remedy == "reboot" && hosts[nodes[subject.node].host].reachable'
    - playbook: node-replace
      mode: propose
      with: {node: "${subject.node}"}
      let:
        has_machine: 'has(cluster.labels.machines) && cluster.labels.machines == "cluster-api"'
        is_karpenter: 'has(nodes[subject.node].labels) && "karpenter.sh/nodepool" in nodes[subject.node].labels'
      when: 'nodes[subject.node].remedy == "replace" && (has_machine || is_karpenter)'
    # The machine cannot be rebooted or replaced, or the reboot did not help.
    - playbook: node-drain
      mode: propose
      with: {node: "${subject.node}"}
      when: 'nodes[subject.node].remedy in ["reboot", "replace"] && !nodes[subject.node].cordoned'
  approval: {renew: true}

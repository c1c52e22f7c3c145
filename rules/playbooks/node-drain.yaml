# yaml-language-server: $schema=../schemas/playbook.schema.json
# Cordons a node and evicts its pods within their disruption budgets. After a manual drain, the node stays cordoned
# until you uncordon it. A failed drain removes its own cordon unless the node is broken, but never another operator's.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-drain
  description: Cordon a node and evict its pods within their disruption budgets.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
    allow: {type: list, default: [], description: "Pods that may be evicted without approval: emptydir, unmanaged."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 1h
  steps:
    # Find other controllers that act on the node, and pods whose eviction would lose data.
    - use: check-drain

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause the other controllers, cordon the node and evict its pods.
    - use: drain-node

    # Pods on an unresponsive kubelet are reported, not force-deleted.
    - name: stuck
      title: Report stuck pods
      when: 'size(steps.drain.output.stuck) > 0'
      record:
        note: >-
          ${size(steps.drain.output.stuck)} evicted pod(s) are still on ${params.node}, because its kubelet is
          unresponsive. They terminate when the kubelet returns or the machine is confirmed to be off. In the second
          case, run `quorate attest ${cluster.name} ${params.node} --off --reason '…'`.
    - name: reminder
      title: Explain how to uncordon the node
      record: {note: "To schedule pods on the node again now: kubectl uncordon ${params.node}"}
  verify:
    that: 'nodes[params.node].cordoned'
    message: "${params.node} is not cordoned. Check whether someone has uncordoned it."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Drains a node and reboots its machine through the agent. The run keeps the end of the kernel's and the kubelet's log.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-reboot
  description: Drain a node and reboot its machine.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
    allow: {type: list, default: [], description: "Pods that may be evicted without approval: emptydir, unmanaged."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 90m
  steps:
    # Find other controllers that act on the node, and pods whose eviction would lose data.
    - use: check-drain

    # Check that nothing vital runs on the machine, and save its logs.
    - use: check-reboot

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause the other controllers, cordon the node and evict its pods within their disruption budgets.
    - use: drain-node

    # Reboot, wait until the node is ready, and uncordon it.
    - use: reboot-node
  verify:
    that: 'nodes[params.node].ready'
    message: "${params.node} is not ready. Check the log of its kubelet."

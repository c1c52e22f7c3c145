# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts the kubelet or the container runtime of a node that is not ready. The node's containers keep running.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-restart-kubelet
  description: Restart the node's kubelet or container runtime.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 20m
  steps:
    # Fail if a restart would not help: a full disk, an expired certificate or a masked unit.
    - use: diagnose-kubelet

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause other controllers, restart what is down, and wait until the node is ready.
    - use: restart-kubelet
  verify:
    that: 'nodes[params.node].ready'
    message: "${params.node} is not ready. Check the log of its kubelet."

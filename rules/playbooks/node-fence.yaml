# yaml-language-server: $schema=../schemas/playbook.schema.json
# Switches a dead or hung machine off, so that its pods and volumes can move safely, then switches it on again.
# The host needs `power` (docs/repairs/nodes.md).
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-fence
  description: Power off a dead node, move its pods, and power it on.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
    leave_off: {type: bool, default: false, description: "Whether the machine stays off, and its node cordoned."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 1h
  steps:
    # Check that the controller belongs to this machine, and that nothing vital runs on it.
    - use: check-fencing

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # POINT OF NO RETURN. Power off, add the out-of-service taint, wait until the pods are gone, remove the taint.
    - use: fence-node

    # Power on, wait until the node is ready, and uncordon it.
    - use: power-on-node
  verify:
    that: 'params.leave_off || nodes[params.node].ready'
    message: "${params.node} is not ready. Check the log of its kubelet."

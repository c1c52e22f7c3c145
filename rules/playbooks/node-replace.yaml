# yaml-language-server: $schema=../schemas/playbook.schema.json
# Drains a failed node, then has Cluster API, Karpenter or a URL of yours replace its machine.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-replace
  description: Drain a failed node and replace its machine.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true}
    allow: {type: list, default: [emptydir]}
    off: {type: string}  # how the power-off was confirmed, such as "ipmitool, 14:02"
    hook: {type: string}  # a URL that gets a POST request to replace the machine
    token_file: {type: string, default: /dev/null}  # has the value of the Authorization header
    despite: {type: list, default: []}  # controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured
  timeout: 2h
  steps:
    - name: needed
      expect:
        that: '!nodes[params.node].ready || nodes[params.node].remedy == "replace"'
        message: "${params.node} is ready, or its state is unknown. Nothing was changed."

    # Find other controllers that act on the node, and pods whose eviction would lose data.
    - use: check-drain
    - name: can
      expect:
        that: 'has(params.hook) || steps.controllers.output.has_machine'
        message: "${params.node} has no Cluster API Machine, is not managed by Karpenter, and `hook` is not set. Nothing was evicted."
    - name: not_own
      expect:
        that: '!steps.pods.output.runs_quorate'
        message: "quorate's own pod runs on ${params.node}. Move that pod, or replace the machine yourself. Nothing was evicted."

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause the other controllers, cordon the node and evict its pods, unless it has recovered meanwhile.
    - name: still_needed
      expect:
        that: '!nodes[params.node].ready || nodes[params.node].remedy == "replace"'
        message: "${params.node} has recovered, or its state is unknown. Nothing was changed."
    - use: drain-node

    # Detach volumes early only if `off` is set and the machine does not answer.
    - use: release-volumes

    # POINT OF NO RETURN. Delete the Machine or Karpenter's Node, or post the node's name and UID to `hook`.
    - use: replace-machine

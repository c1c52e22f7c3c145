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
    node: {type: node, required: true, description: "The node."}
    allow: {type: list, default: [emptydir],
      description: "Pods that may be evicted without approval: emptydir, unmanaged."}
    off: {type: string, description: 'How the power-off was confirmed, such as "ipmitool, 14:02".'}
    hook: {type: string, description: "A URL that gets a POST request to replace the machine."}
    token_file: {type: string, default: /dev/null,
      description: "A file with the value of the hook's Authorization header."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 2h
  steps:
    - name: needed
      title: Check that the node needs replacing
      expect:
        that: '!nodes[params.node].ready || nodes[params.node].remedy == "replace"'
        message: "${params.node} is ready, or its state is unknown. Nothing was changed."

    # Find other controllers that act on the node, and pods whose eviction would lose data.
    - use: check-drain
    - name: can
      title: Check that the machine can be replaced
      expect:
        that: 'has(params.hook) || steps.controllers.output.has_machine'
        message: "${params.node} has no Cluster API Machine, is not managed by Karpenter, and `hook` is not set. Nothing was evicted."
    - name: not_own
      title: Check that quorate does not run on it
      expect:
        that: '!steps.pods.output.runs_quorate'
        message: "quorate's own pod runs on ${params.node}. Move that pod, or replace the machine yourself. Nothing was evicted."

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause the other controllers, cordon the node and evict its pods, unless it has recovered meanwhile.
    - name: still_needed
      title: Check that it still needs replacing
      expect:
        that: '!nodes[params.node].ready || nodes[params.node].remedy == "replace"'
        message: "${params.node} has recovered, or its state is unknown. Nothing was changed."
    - use: drain-node

    # Detach volumes early only if `off` is set and the machine does not answer.
    - use: release-volumes

    # POINT OF NO RETURN. Delete the Machine or Karpenter's Node, or post the node's name and UID to `hook`.
    - use: replace-machine

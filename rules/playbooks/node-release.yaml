# yaml-language-server: $schema=../schemas/playbook.schema.json
# Moves the pods of a dead node that quorate cannot switch off. An approver answers its request with
# `quorate attest CLUSTER NODE --off`. The node stays cordoned until it is healthy again (docs/repairs/nodes.md).
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-release
  description: Move the pods of a node whose machine an operator has switched off.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
    despite: {type: list, default: [],
      description: "Controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured."}
  timeout: 1h
  steps:
    - name: needed
      title: Check that the node is not ready
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} is ready, or its state is unknown. Nothing was changed."
    - name: controllers
      title: Check for other remediation controllers
      kubernetes.check_healers: {node: "${params.node}", despite: "${params.despite}"}
    - name: warn
      title: Warn about a machine that still runs
      record:
        note: >-
          If the machine of ${params.node} still runs, log in and restart its kubelet first. A node that is only cut off from
          the network is silent too, and its pods would keep writing to volumes that others then use. Switch the machine
          off before you attest it.${cluster.has_power
          ? " To be offered a fence instead, repair its power controller. If a fence has failed, also retry the incident." : ""}

    # Request the attestation.
    - name: ask
      approve: {show: [evidence, commands]}
    - name: attested
      title: Check the attestation
      require: {check: attested-off, node: "${params.node}"}
    - name: healers
      title: Pause other remediation controllers
      kubernetes.pause_healers: {node: "${params.node}", despite: "${params.despite}"}
      finally: [{kubernetes.resume_healers: {node: "${params.node}"}}]
    - name: cordon
      title: Cordon the node
      kubernetes.cordon: {node: "${params.node}"}
      undo: [{kubernetes.uncordon: {node: "${params.node}"}}]

    # POINT OF NO RETURN. Refused if the kubelet reports, or anything answers at the node's address.
    - name: out_of_service
      title: Mark the node out of service
      irreversible: true
      kubernetes.taint:
        node: "${params.node}"
        uid: "${steps.cordon.output.uid}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
        off: "an approver's attestation"
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
    - name: pods_gone
      title: Wait for its pods to be deleted
      kubernetes.await_pods_gone: {node: "${params.node}", uid: "${steps.cordon.output.uid}"}
      retry: {attempts: 3, delay: 5s, on: [unavailable]}
    - name: in_service
      title: Remove the out-of-service taint
      kubernetes.untaint:
        node: "${params.node}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}

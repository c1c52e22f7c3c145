# yaml-language-server: $schema=../schemas/playbook.schema.json
# Cordons a node and evicts its pods within their disruption budgets. The node stays cordoned until you uncordon it.
# A failed drain removes its own cordon, but never another operator's. Pods on an unresponsive kubelet are listed in
# `stuck` and are not force-deleted.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-drain
  description: Cordon a node and evict its pods within their disruption budgets.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true}
    allow: {type: list, default: []}    # as `kubernetes.drain` has it: emptydir, unmanaged
    despite: {type: list, default: []}  # controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured
  timeout: 1h
  steps:
    - name: controllers         # obstacles are found before the approval request
      kubernetes.check_healers: {node: "${params.node}", despite: "${params.despite}"}
    - name: pods
      kubernetes.check_drain: {node: "${params.node}", allow: "${params.allow}"}
    - name: warn                # notes are shown in the approval request
      when: 'steps.pods.output.warning != ""'
      record: {note: "${steps.pods.output.warning}"}
    - name: ask
      approve: {show: [evidence, commands]}
    - name: covered             # an approval covers the pods that it listed; mode `auto` has no approval
      expect:
        that: 'size(steps.pods.output.at_risk) == 0 || steps.ask.output.by_person'
        message: "Approval needed, so nothing was evicted. ${steps.pods.output.warning} Use mode `propose`, or set `allow`."
    - name: healers             # refused where another one is at work on the node, or cannot be kept from it
      kubernetes.pause_healers: {node: "${params.node}", despite: "${params.despite}"}
      finally: [{kubernetes.resume_healers: {node: "${params.node}"}}]
    - name: cordon
      kubernetes.cordon: {node: "${params.node}"}
      undo: [{kubernetes.uncordon: {node: "${params.node}"}}]
    - name: drain
      kubernetes.drain:
        node: "${params.node}"
        uid: "${steps.cordon.output.uid}"
        allow: "${params.allow}"
        approved: "${steps.pods.output.at_risk}"
      timeout: 30m
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
    - name: stuck
      when: 'size(steps.drain.output.stuck) > 0'
      record:
        note: >-
          ${size(steps.drain.output.stuck)} pods were told to leave ${params.node} and are there still, for nobody hears
          from its kubelet. They end once it is back, or once its machine is proven off (node-replace, with
          `--override maintenance`, since it is cordoned now).
  verify: 'nodes[params.node].cordoned'

# yaml-language-server: $schema=../schemas/playbook.schema.json
# A node is emptied: no new pods, and those that run there leave it, each as its disruption budget allows.
#
#   check - ASK - pause other healers - cordon - drain
#
# It stays cordoned at the end: somebody works on it next. Whoever is done uncordons it. A drain that fails is taken
# back, and a cordon of somebody else's stays whatever happens. Pods whose kubelet nobody hears from never end by
# themselves: `stuck` names them, and nothing forces them.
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
        message: >-
          ${steps.pods.output.warning} Nothing was evicted, because nobody approved that. Set the parameter
          `allow` to [emptydir] or [unmanaged], or use mode `propose`.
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

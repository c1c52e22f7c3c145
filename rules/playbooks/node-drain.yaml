# yaml-language-server: $schema=../schemas/playbook.schema.json
# A node is emptied: no new pods, and those that run there leave it, each as its disruption budget allows.
#
#   ASK - pause other healers - cordon - drain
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
    despite: {type: list, default: []}  # healers that you answer for: karpenter, cluster-api, medik8s, system-upgrade
  timeout: 1h
  steps:
    - name: ask
      approve: {show: [evidence, commands]}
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

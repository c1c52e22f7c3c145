# yaml-language-server: $schema=../schemas/playbook.schema.json
# Drains a failed node, then deletes its Cluster API Machine (the point of no return). With `hook`, it posts the node's
# name and UID to that URL instead. Volumes of stuck pods are detached early only if `off` attests that the machine is
# powered off and the machine does not answer. Otherwise they stay attached until the machine is gone.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-replace
  description: Drain a node that does not come back, and have its machine replaced.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true}
    allow: {type: list, default: [emptydir]}
    off: {type: string}             # how the power-off was confirmed, such as "ipmitool, 14:02"
    hook: {type: string}            # URL that gets a POST request to replace the machine
    token_file: {type: string, default: /dev/null}    # the value of the header `authorization`
    despite: {type: list, default: []}  # controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured
  timeout: 2h
  steps:
    - name: needed
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} is ready, or nobody can tell. Nothing was done to it."
    - name: controllers         # obstacles are found before the approval request
      kubernetes.check_healers: {node: "${params.node}", despite: "${params.despite}"}
    - name: can
      expect:
        that: 'has(params.hook) || steps.controllers.output.has_machine'
        message: "${params.node} has no Cluster API Machine, and `hook` is not set. Nothing was evicted."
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
    - name: still_needed        # the approval may have taken hours
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} came back meanwhile, or nobody can tell. Nothing was done to it."
    - name: healers             # refused if another controller is repairing the node or cannot be paused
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
    - name: is_off              # the operator may have powered off the wrong machine
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off)'
      expect:
        # any answer counts: from the host (even a refusal), an etcd member or an API server
        that: >-
          !has(nodes[params.node].host) || !(hosts[nodes[params.node].host].reachable
            || etcd.members.exists(m, etcd.members[m].host == nodes[params.node].host && etcd.members[m].serving)
            || (has(api.servers) && api.servers.exists(s, s.host == nodes[params.node].host && has(s.ready) && s.ready)))
        message: "The machine of ${params.node} answers quorate, so it is not off: no volume was taken from it."
    - name: out_of_service
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off)'
      kubernetes.taint:
        node: "${params.node}"
        uid: "${steps.cordon.output.uid}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
        off: "${params.off}"
      undo:
        - kubernetes.untaint:
            node: "${params.node}"
            key: node.kubernetes.io/out-of-service
            value: nodeshutdown
            effect: NoExecute
    - name: still               # the node may have recovered during the drain
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} is back, or nobody can tell. Its machine was not touched."

    # The hook may restart the same machine. Remove the taint first, or its volumes would be detached while in use.
    - name: volumes_gone
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off) && has(params.hook)'
      wait: {until: '!nodes[params.node].ready', for: 2m, timeout: 5m, poll: 5s}
    - name: in_service
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off) && has(params.hook)'
      kubernetes.untaint:
        node: "${params.node}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
    - name: replace
      when: 'has(params.hook)'
      http.request:
        method: POST
        url: "${params.hook}"
        query: {cluster: "${cluster.name}", node: "${params.node}", uid: "${steps.cordon.output.uid}"}
        headers_from: {authorization: "${params.token_file}"}
        changes: service
      timeout: 2m

    # ===== Point of no return: from here the machine is gone. =====
    - name: delete
      irreversible: true
      when: '!has(params.hook)'
      kubernetes.delete: {what: machine, node: "${params.node}", uid: "${steps.cordon.output.uid}"}

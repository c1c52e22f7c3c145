title: Drain the node
after: [check-drain]
needs_approval: true
steps:
    # An approval covers the pods that it listed. Mode `auto` has no approval.
    - name: covered
      expect:
        that: 'size(steps.pods.output.at_risk) == 0 || steps.ask.output.by_person'
        message: "Approval needed, so nothing was evicted. ${steps.pods.output.warning} Use mode `propose`, or set `allow`."

    # Fails if another controller is repairing the node or cannot be paused.
    - name: healers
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
        overdue: '${has(nodes[params.node].remedy) && nodes[params.node].remedy in ["reboot", "replace"] ? "stuck" : "fail"}'
      timeout: 30m
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}

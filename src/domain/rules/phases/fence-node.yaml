title: Switch the machine off and move its pods
after: [check-fencing]
before: [power-on-node]
needs_approval: true
steps:
    # The approval may have been pending for hours.
    - name: still_needed
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} has recovered, or its state is unknown. Nothing was changed."
    - name: healers
      kubernetes.pause_healers: {node: "${params.node}", despite: "${params.despite}"}
      finally: [{kubernetes.resume_healers: {node: "${params.node}"}}]
    - name: cordon
      kubernetes.cordon: {node: "${params.node}"}
      undo: [{kubernetes.uncordon: {node: "${params.node}"}}]

    # The point of no return. A later failure leaves the machine off and parks the run, which pages. A machine
    # whose address answers may have lost only its kubelet, so it gets a minute to shut down.
    - name: power_off
      irreversible: true
      power.off: {host: "${hosts.of_node(params.node)}", shutdown: graceful}
      retry: {attempts: 3, delay: 2s, on: [timeout, unavailable]}

    # Refused if anything still answers at the node's address, because then the wrong machine was switched off. The
    # retries wait for the node controller, which may not have noticed yet that the kubelet is gone.
    - name: out_of_service
      kubernetes.taint:
        node: "${params.node}"
        uid: "${steps.cordon.output.uid}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
        off: "its power controller"
      retry: {attempts: 10, delay: 8s, on: [timeout, unavailable, refused_by_guard]}
    - name: pods_gone
      kubernetes.await_pods_gone: {node: "${params.node}", uid: "${steps.cordon.output.uid}"}
      retry: {attempts: 3, delay: 5s, on: [unavailable]}
    - name: in_service
      kubernetes.untaint:
        node: "${params.node}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}

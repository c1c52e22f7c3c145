title: Restart the kubelet
after: [diagnose-kubelet]
needs_approval: true
steps:
    # The approval may have been pending for hours.
    - name: still_needed
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} has recovered, or its state is unknown. Nothing was restarted."

    # Fails if another controller is repairing the node or cannot be paused.
    - name: healers
      kubernetes.pause_healers: {node: "${params.node}", despite: "${params.despite}"}
      finally: [{kubernetes.resume_healers: {node: "${params.node}"}}]

    # A kubelet cannot recover while the runtime is dead or hangs.
    - name: runtime
      when: 'steps.look.output.trouble == "runtime" || nodes[params.node].runtime_down'
      host.service.restart: {host: "${hosts.of_node(params.node)}", service: runtime}
      retry: {attempts: 2, delay: 5s}

    # A running kubelet reconnects to the runtime by itself.
    - name: kubelet
      when: '!has(steps.runtime.output) || !steps.look.output.running'
      host.service.restart: {host: "${hosts.of_node(params.node)}", service: kubelet}
      retry: {attempts: 2, delay: 5s}

    # A kubelet first reports Ready before it has checked anything, so wait for two lease renewals.
    - name: ready
      let:
        restarted_at: 'has(steps.kubelet.output) ? steps.kubelet.output.at : steps.runtime.output.at'
      wait:
        until: 'nodes[params.node].ready && nodes[params.node].renewed_twice_since > restarted_at'
        for: 10s
        timeout: 5m
        poll: 5s
        message: "${params.node} did not become ready. Check the log of its kubelet."

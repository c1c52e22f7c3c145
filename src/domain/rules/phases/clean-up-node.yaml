title: Clean up the node
after: [remove-joined-member]
steps:
    # If the node is ready from here on, an operator has fixed it. Each part is tried even if an earlier one failed.
    - name: heard
      on_error: continue
      wait:
        until: 'api.verdict in ["up", "degraded"]'
        timeout: 2m
        poll: 1s
        message: "No API server answers, so the state of ${params.node} is unknown. Check the control plane."
    - name: kubelet
      let:
        api_answers: 'has(api.verdict) && api.verdict in ["up", "degraded"]'
        node_is_ready: 'has(nodes[params.node].ready) && nodes[params.node].ready'
      when: '!was.keeps_services && !steps.again.output.keeps_services && api_answers && !node_is_ready'
      on_error: continue
      host.service.halt: {host: "${params.host}", service: kubelet}

    # Certificates are moved only after the kubelet has stopped.
    - name: clear
      on_error: continue
      foreach:
        in: 'params.datastore == "dqlite" ? ["1-pods", "2-certificates", "3-dqlite"] : ["1-pods", "2-certificates"]'
        as: part
        do:
          - name: leave
            when: 'has(steps.kubelet.output) && api_answers && !node_is_ready'
            host.run: {host: "${params.host}", argv: [/etc/quorate/leave, "${part}", "${run.id}"], changes: data}
            timeout: 5m

    # Only after the kubelet has stopped, or it would register the node again. It comes last, because a host from
    # `kubernetes.nodes` can be reached only while its node exists.
    - name: node
      when: 'has(steps.kubelet.output) && api_answers && !node_is_ready'
      on_error: continue
      kubernetes.forget_node: {host: "${params.host}", name: "${params.node}"}
      retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}
    - name: not_mended
      expect:
        that: '!(has(nodes[params.node].ready) && nodes[params.node].ready)'
        message: >-
          ${params.node} has become ready, so the rest of the cleanup was skipped. Check in the earlier steps whether
          its etcd member was removed, then abandon this run.
    - name: left
      let:
        parts: 'steps.clear.output'
        data_remains: 'steps.out.output.exists(m, !has(steps.out.output[m].data))'
        part_was_skipped: 'parts.exists(part, !has(parts[part].leave))'
        data_tasks: >-
          steps.out.output.filter(m, !has(steps.out.output[m].data)).map(m, "stop " + m + " and move its data aside")
        kubelet_tasks: 'has(steps.kubelet.output) ? [] : ["stop the kubelet, then remove its certificates"]'
        node_tasks: 'has(steps.node.output) ? [] : ["kubectl delete node " + params.node]'
        skipped_parts: 'parts.filter(part, has(steps.kubelet.output) && !has(parts[part].leave))'
        skipped_tasks: >-
          skipped_parts.map(part, part + ": skipped, because no API server confirmed that the node is not ready")
        failed_tasks: 'steps.clear.failed.map(part, part + ": " + steps.clear.why[part])'
      when: 'data_remains || size(steps.clear.failed) > 0 || !has(steps.node.output) || part_was_skipped'
      record:
        note: >-
          The cleanup is incomplete. Finish it manually after this run: ${(data_tasks + kubelet_tasks + node_tasks +
          skipped_tasks + failed_tasks).join(" | ")}

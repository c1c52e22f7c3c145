title: Apply the manifest
after: [check-manifest]
needs_approval: true
steps:
    # An applied manifest is not rolled back.
    # The approval may have been pending for a long time.
    - name: still_needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: The nodes have recovered or are now under maintenance. Nothing was applied.

    # Machine health checks do nothing while many nodes are unhealthy. Unless they are paused, they would replace the
    # last nodes to recover.
    - name: checks
      kubernetes.pause_health_checks: {despite: "${params.despite}"}
      finally: [{kubernetes.resume_health_checks: {}}]

    # Ignore only the nodes that are excluded now. A node that is cordoned later does not count as recovered.
    - name: kept_away
      foreach:
        in: 'nodes.filter(n, has(nodes[n].verdict) && nodes[n].verdict == "excluded")'
        as: node
        do:
          - name: not_waited_for
            record: {note: "${node} is cordoned or under maintenance, so this run does not wait for it."}

    # Fails while Argo CD or Flux is rolling it out, or if that cannot be determined.
    - name: gitops
      when: 'size(steps.tried.output.namespaces) == 1'
      kubernetes.pause_gitops:
        kind: daemonset
        namespace: "${steps.tried.output.namespaces.map(name, steps.tried.output.namespaces[name])[0]}"
        name: "${steps.tried.output.namespaces.map(name, name)[0]}"
      finally: [{kubernetes.resume_gitops: {}}]
    - name: apply
      kubernetes.apply:
        file: "${params.file}"
        sha256: "${params.sha256}"
        conflicts: "${params.conflicts}"
        diff: "${steps.tried.output.diff}"
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}

    # Wait until all nodes are ready, or until the rest are few enough to be repaired one by one.
    - name: helps
      let:
        all_ready: 'nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)'
        some_recovered: >-
          nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.apply.output.at
          && nodes[n].ready)
        few_remain: >-
          size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40
      on_error: continue
      wait:
        until: 'all_ready || (some_recovered && few_remain)'
        for: 10s
        timeout: 10m
        poll: 5s
        message: "The nodes did not become ready. Run `quorate clusters ${cluster.name}` to see what each kubelet reports."

    # Keep the health checks paused for the slowest nodes, even if the repair failed.
    - name: last_ones
      let:
        was_unreachable_before[n]: 'nodes[n].verdict == "unreachable" && nodes[n].since < steps.apply.output.at'
      when: 'steps.checks.output.any'
      on_error: continue
      wait:
        until: 'nodes.all(n, has(nodes[n].verdict) && (nodes[n].ready || nodes[n].deleting || was_unreachable_before[n]))'
        timeout: 10m
        poll: 5s
        message: "Some nodes are still not ready. Run `quorate clusters ${cluster.name}` to see what each kubelet reports."

    # A node that has become unreachable has not recovered.
    - name: ready
      let:
        some_became_unreachable: >-
          nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable"
          && nodes[n].since > steps.apply.output.at)
      expect:
        that: 'all_ready || (some_recovered && few_remain && !some_became_unreachable)'
        message: >-
          The manifest was applied and is not rolled back, but
          ${size(nodes.filter(n, !has(nodes[n].ready) || !nodes[n].ready))} node(s) are not ready. Run
          `quorate clusters ${cluster.name}` to see each node. Pods read a changed ConfigMap only when they are
          recreated, which `quorate run network-restart --cluster ${cluster.name} --reason '…'` does.

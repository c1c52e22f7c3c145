title: Restart the pod network
after: [find-network]
needs_approval: true
steps:
    # The approval may have been pending for a long time.
    - name: still_needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: The nodes have recovered or are now under maintenance. Nothing was restarted.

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

    # Changes to nodes after this time are attributed to this run.
    - name: begun
      kubernetes.network: {also: "${params.also}"}

    # Stops when a node becomes unreachable, when all are ready, or when the rest are few enough to be repaired one by
    # one.
    - name: parts
      let:
        some_became_unreachable: >-
          nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable"
          && nodes[n].since > steps.begun.output.at)
        all_ready: 'nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)'
        some_recovered: >-
          nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.begun.output.at
          && nodes[n].ready)
        few_remain: >-
          size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40
      foreach:
        in: '["plugin", "proxy"]'
        as: part
        until: 'some_became_unreachable || all_ready || (some_recovered && few_remain)'
        do:
          - name: restart
            foreach:
              in: 'steps.network.output.names.filter(name, (name == "kube-proxy") == (part == "proxy"))'
              as: name
              do:
                # Fails while Argo CD or Flux is rolling it out, or if that cannot be determined.
                - name: gitops
                  kubernetes.pause_gitops: {kind: daemonset, namespace: "${steps.network.output.namespaces[name]}", name: "${name}"}
                  finally: [{kubernetes.resume_gitops: {}}]
                - name: rollout
                  kubernetes.rollout_restart: {kind: daemonset, namespace: "${steps.network.output.namespaces[name]}", name: "${name}"}
                - name: helps
                  on_error: continue
                  wait:
                    until: 'some_became_unreachable || all_ready || (some_recovered && few_remain)'
                    for: 10s
                    timeout: 10m
                    poll: 5s
                    message: "The nodes did not become ready. Run `quorate clusters ${cluster.name}` to see what each kubelet reports."

    # Keep the health checks paused for the slowest nodes, even if the repair failed.
    - name: last_ones
      let:
        was_unreachable_before[n]: 'nodes[n].verdict == "unreachable" && nodes[n].since < steps.begun.output.at'
      when: 'steps.checks.output.any'
      on_error: continue
      wait:
        until: 'nodes.all(n, has(nodes[n].verdict) && (nodes[n].ready || nodes[n].deleting || was_unreachable_before[n]))'
        timeout: 10m
        poll: 5s
        message: "Some nodes are still not ready. Run `quorate clusters ${cluster.name}` to see what each kubelet reports."
    - name: not_worse
      expect:
        that: '!nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable" && nodes[n].since > steps.begun.output.at)'
        message: >-
          At least one node became unreachable during the run, so nothing more was restarted. Check its connection to
          the API server.
    - name: ready
      expect:
        that: 'all_ready || (some_recovered && few_remain)'
        message: >-
          The pod network was restarted, but ${size(nodes.filter(n, !has(nodes[n].ready) || !nodes[n].ready))} node(s)
          are still not ready. Run `quorate clusters ${cluster.name}` to see what each kubelet reports.

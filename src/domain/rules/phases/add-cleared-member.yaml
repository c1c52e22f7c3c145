title: Add the member
after: [clear-member]
steps:
    # If the quorum is lost before the point of no return, the run gives way to the quorum repair.
    - name: led_again
      wait:
        until: 'size(etcd.leaders) > 0 || (!has(steps.remove.output) && etcd.verdict in ["lost", "single"] && !etcd.has_quorum)'
        timeout: 10m
        poll: 1s
        message: "No member became leader. Check the logs of the members and the network between them."
    - name: still_up
      expect:
        that: '!has(etcd.has_quorum) || etcd.has_quorum || !(etcd.verdict in ["lost", "single"])'
        message: >-
          ${params.member} was not added, because the cluster lost quorum during the run. Quorum must be restored first.

    # A failed join is cleaned up, and `joined` reports it.
    - name: join
      on_error: continue
      foreach:
        in: '[params.member]'
        as: m
        do:
          - name: again
            call:
              playbook: etcd-join-member
              with:
                member: "${m}"
                source: "${etcd.leaders[0]}"
                max_lag: "${params.max_lag}"
                unmounted: "${m in steps.place_now.output.unmounted}"
    - name: joined
      expect:
        that: 'params.member in etcd.voters'
        message: >-
          ${params.member} did not join, and the cluster is running without it. Cause: ${steps.join.why[params.member]}

    # A new voter can be unresponsive for 7 seconds.
    - name: compare
      on_error: continue
      etcd.compare: {members: "${etcd.alive}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}

    # If the new member's data differs, the run rolls back: this undo removes the member, and the join's undo cleans up.
    - name: differs
      let:
        data_differs: 'has(steps.compare.output) && !steps.compare.output.equal'
      when: 'data_differs && params.member in steps.join.output && !has(steps.remove.output)'
      host.service.mask: {member: "${params.member}"}
      undo:
        - etcd.member_remove: {id: "${steps.join.output[params.member].again.add.id}"}
          retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}
        - host.service.unmask: {member: "${params.member}"}
    - name: same
      when: 'has(steps.compare.output)'
      require: members-agree

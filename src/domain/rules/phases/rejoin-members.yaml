title: Add the other members back
after: [confirm-restored]
before: [verify-cluster]
steps:
    # One failing host must not keep the others out. A member that was not fenced keeps its data, which may hold lost
    # writes. Before fencing, the approval request shows the commands for every reachable member.
    # A member whose host misses this one probe is left out, and has to rejoin later. A member of the new cluster
    # that is killed meanwhile is started again.
    - name: rejoin
      on_error: continue
      foreach:
        in: 'chosen.others.filter(m, hosts[hosts.of_member(m)].reachable && (!has(steps.fence.output) || m in steps.fence.output))'
        as: m
        do:
          # etcd adds no member until the last one has been connected for 5 seconds. Wait here, where a kill is noticed.
          # A host whose clock is ahead makes the wait pointless.
          - name: connected
            let:
              uptime[j]: 'now - steps.rejoin.output[j].join.start_learner.started_at'
              is_new[j]: >-
                has(steps.rejoin.output[j].join.start_learner.started_at) && uptime[j] >= duration("0s")
                && uptime[j] < duration("4s")
            when: 'steps.rejoin.output.exists(j, is_new[j])'
            on_error: continue
            wait:
              until: 'size(etcd.killed) > 0 || !steps.rejoin.output.exists(j, is_new[j])'
              timeout: 30s
              poll: 250ms
              message: "The cluster could not be probed."
          - name: killed_before_join
            on_error: continue
            foreach:
              in: 'etcd.killed'
              as: killed_member
              do:
                - name: start_before_join
                  host.service.start: {member: "${killed_member}", disabled: refuse}
                  timeout: 2m
                  retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
          - name: quorum_again
            when: 'size(steps.killed_before_join.output) > 0'
            wait:
              until: 'etcd.has_quorum'
              timeout: 10m
              poll: 500ms
              message: "The new cluster has no quorum, although its killed members were started. Check their logs."
          - name: one_cluster
            require: single-cluster
          - name: stray
            host.service.look: {member: "${m}"}
          # Operators may have added it back, or this journal may be an old copy.
          - name: still_out
            when: 'steps.stray.output.running || steps.stray.output.data == "present"'
            require: {check: not-a-voter, member: "${m}"}
          - name: empty_stop
            when: 'steps.stray.output.running && !(m in etcd.voters)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
          # The fence moved the old data. Anything here is from a failed join, or from a disk that has come back.
          - name: found
            host.service.look: {member: "${m}"}
          - name: empty_data
            when: '(steps.found.output.data == "present" || has(etcd.voters)) && !(m in etcd.voters)'
            etcd.data_out: {member: "${m}", to: failed}
          - name: kept
            when: 'has(steps.found.output.data) && steps.found.output.data == "present"'
            record:
              note: >-
                ${m} had data again when it was about to rejoin. That data is kept in ${steps.empty_data.output.path}.
                Unless a failed join left it, it reappeared after fencing, was never compared and may contain writes
                that were reported as lost. Inspect it before you acknowledge the loss.
          - name: join
            call:
              playbook: etcd-join-member
              with:
                member: "${m}"
                source: "${chosen.member}"
                peers: "${chosen.peers[m]}"
                max_lag: "${params.max_lag}"
                unmounted: "${m in steps.joiners.output.unmounted}"

    # A new voter can be unresponsive for 7 seconds.
    - name: joiners_serve
      let:
        all_serve: 'etcd.members[chosen.member].serving && steps.rejoin.output.all(j, etcd.members[j].serving)'
      when: 'size(steps.rejoin.output) > 0 && size(steps.rejoin.failed) == 0'
      on_error: continue
      wait:
        until: 'size(etcd.killed) > 0 || all_serve'
        timeout: 15s
        poll: 250ms
        message: "Not every voter serves clients yet."
    - name: killed_after_joins
      on_error: continue
      foreach:
        in: 'etcd.killed'
        as: killed_member
        do:
          - name: start_after_joins
            host.service.start: {member: "${killed_member}", disabled: refuse}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
    - name: serve_again
      when: 'size(steps.killed_after_joins.output) > 0'
      on_error: continue
      wait:
        until: 'size(etcd.killed) > 0 || all_serve'
        timeout: 10m
        poll: 500ms
        message: "A killed member was started, but does not serve clients. Check its log."
    - name: left_out
      foreach:
        in: 'chosen.others.filter(m, !(m in steps.rejoin.output) && !(m in steps.rejoin.failed))'
        as: m
        do:
          - name: report
            record:
              note: >-
                ${m} is left out: its host ${hosts.of_member(m)} was unreachable during fencing or is unreachable now.
                Keep its old data (in its data directory, or in .quorate if this run moved it), which was never compared
                and may contain writes that were reported as lost. After this run, when the host is back, add the member
                with the playbook etcd-rejoin-member. To do that manually, stop the member, add it as a learner with an
                empty data directory and initial-cluster-state=existing, and promote it.

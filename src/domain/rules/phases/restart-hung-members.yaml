title: Restart the hung members
needs_approval: true
steps:
    # One at a time. A restarted member cannot serve before the next one is back, so nothing waits for that.
    - name: restart
      on_error: continue
      foreach:
        in: 'steps.check.output.map(m, m)'
        as: m
        do:
          - name: state
            host.service.look: {member: "${m}"}
          # SIGKILL only for a process that a signal has stopped, because it ignores SIGTERM.
          - name: kill
            when: 'm in etcd.hung && steps.state.output.hangs'
            host.service.kill: {member: "${m}"}
            undo: [{host.service.start: {member: "${m}", ended_by: crash}}]
          - name: stop
            when: 'm in etcd.hung && !steps.state.output.hangs'
            host.service.stop: {member: "${m}"}
            timeout: 3m
            undo: [{host.service.start: {member: "${m}", ended_by: crash}}]
          - name: start
            when: 'has(steps.kill.output) || has(steps.stop.output)'
            host.service.start: {member: "${m}"}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
    - name: restarted
      expect:
        that: 'size(etcd.voters) - size(steps.check.failed) - size(steps.restart.failed) >= quorum(size(etcd.voters))'
        message: >-
          Too few members were restarted for a quorum. ${steps.restart.failed.map(m, steps.restart.why[m]).join(" | ")}
    - name: quorum
      wait:
        until: 'etcd.has_quorum'
        timeout: 10m
        poll: 1s
        message: "The restarted members did not form a quorum. Check their logs and the network between them."
    - name: following
      wait:
        until: 'steps.restart.output.all(m, !has(steps.restart.output[m].start) || m in etcd.following || m in etcd.exited)'
        timeout: 10m
        poll: 1s
        message: "Not every restarted member follows the leader. Check their logs."

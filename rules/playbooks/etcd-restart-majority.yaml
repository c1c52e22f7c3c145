# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts hung members when too few others are left for a quorum. Their data is not touched. A member is left alone if
# it is waiting for its disk, or if its files were deleted, because its process then holds the only copy.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restart-majority
  description: Restart the hung etcd members that keep the cluster from having a quorum.
spec:
  destroys: nothing
  timeout: 30m
  steps:
    - name: check
      title: Check that the hung members can be restarted
      on_error: continue
      foreach:
        in: 'etcd.hung'
        as: m
        mode: {parallel: 9}
        do:
          - name: unit
            host.service.look: {member: "${m}"}
          # Also keep an earlier run's mask: a rebuild may have left the member out on purpose.
          - name: not_masked
            expect:
              that: '!has(steps.unit.output.masked) || !steps.unit.output.masked'
              message: "${m} is masked, so it could not be started again. Find out why."
          - name: own_data
            require: {check: own-data, member: "${m}"}
          - name: can_start
            require: {check: restartable, member: "${m}"}
    - name: enough
      title: Check that the restarts can restore the quorum
      expect:
        that: 'size(steps.check.output) > 0 && size(etcd.alive) - size(steps.check.failed) >= quorum(size(etcd.voters))'
        message: >-
          No member was restarted, because too few hang and can be restarted for a quorum.
          ${steps.check.failed.map(m, steps.check.why[m]).join(" | ")}

    - name: ask
      approve: {show: [evidence, commands]}

    # One at a time. A restarted member cannot serve before the next one is back, so nothing waits for that.
    - name: restart
      title: Restart the hung members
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
      title: Check that enough members were restarted
      expect:
        that: 'size(etcd.voters) - size(steps.check.failed) - size(steps.restart.failed) >= quorum(size(etcd.voters))'
        message: >-
          Too few members were restarted for a quorum. ${steps.restart.failed.map(m, steps.restart.why[m]).join(" | ")}
    - name: quorum
      title: Wait for a quorum
      wait:
        until: 'etcd.has_quorum'
        timeout: 10m
        poll: 1s
        message: "The restarted members did not form a quorum. Check their logs and the network between them."
    - name: following
      title: Wait for the restarted members
      wait:
        until: 'steps.restart.output.all(m, !has(steps.restart.output[m].start) || m in etcd.following || m in etcd.exited)'
        timeout: 10m
        poll: 1s
        message: "Not every restarted member follows the leader. Check their logs."
  verify:
    that: 'etcd.has_quorum'
    message: "The cluster has no quorum. Run `quorate clusters ${cluster.name}` to see every member."

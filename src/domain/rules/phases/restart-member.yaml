title: Restart the member
after: [check-restart]
needs_approval: true
steps:
    # The approval may have been pending for an hour.
    - name: now
      host.service.look: {member: "${params.member}"}
    - name: still_running
      expect:
        that: 'steps.now.output.running'
        message: "${params.member} is no longer running, so there is nothing to restart. Check whether someone is working on it."
    - name: as_it_was
      require: {check: restartable, member: "${params.member}"}
    - name: has_quorum
      expect:
        that: 'etcd.has_quorum'
        message: "The cluster has no quorum, so ${params.member} was not stopped. Bring another member back first."
    - name: others
      require: {check: quorum-preserved, member: "${params.member}"}
    - name: needed
      expect:
        that: 'has(etcd.members[params.member].follows) && !etcd.members[params.member].follows'
        message: "${params.member} is following the leader again, or its state is unknown. Nothing was stopped."

    # A mask left by an earlier run would keep the member from starting.
    - name: unblock
      when: 'has(steps.state.output.left_by)'
      host.service.unmask: {member: "${params.member}"}

    # SIGKILL only for a process that a signal has stopped, because it ignores SIGTERM. A rollback only asks the service
    # manager to start the member, since a parked run would block other repairs.
    - name: kill
      when: 'has(steps.now.output) ? steps.now.output.hangs : steps.state.output.hangs'
      host.service.kill: {member: "${params.member}"}
      undo: [{host.service.start: {member: "${params.member}", ended_by: crash}}]
    - name: killed
      expect:
        that: '!has(steps.kill.output) || !steps.kill.output.spared'
        message: "${params.member} no longer hangs, so it was not stopped."

    # The condition is evaluated again after an interruption, because the quorum may depend on the member by then.
    - name: stop
      let:
        target: 'etcd.members[params.member]'
        others_keep_quorum: 'size(etcd.following.filter(v, v != params.member)) >= quorum(size(etcd.voters))'
        follows_leader: 'has(target.follows) && target.follows'
      when: 'others_keep_quorum && (has(steps.kill.output) || !follows_leader)'
      host.service.stop: {member: "${params.member}"}
      timeout: 3m
      undo: [{host.service.start: {member: "${params.member}", ended_by: crash}}]
    - name: stopped
      expect:
        that: 'has(steps.stop.output)'
        message: >-
          ${params.member} was not restarted, because it now follows the leader or the other voters have no quorum
          without it.
    - name: start
      host.service.start: {member: "${params.member}"}
      timeout: 2m

    # The member reads its database and then catches up. A lost quorum ends the wait.
    - name: serves
      wait:
        until: 'target.serving && target.follows || etcd.verdict in ["lost", "leaderless_alive"]'
        for: 3s
        timeout: 10m
        poll: 1s
        message: "${params.member} does not follow the leader after its restart. Check its log. If its data is damaged, it must be replaced."

title: Add the member as a learner
before: [promote-learner]
steps:
    # A service manager may be about to restart a voter.
    - name: quorum_back
      when: 'has(etcd.verdict) && etcd.verdict == "lost" && !has(etcd.members[params.source].permanence)'
      wait:
        until: 'etcd.verdict != "lost"'
        timeout: 30s
        poll: 1s
        message: "The cluster did not regain quorum. Run `quorate clusters ${cluster.name}` to see every member."
      on_error: continue

    # Without a quorum, each later step would be retried for 15 minutes before anyone is notified.
    - name: has_quorum
      expect:
        that: '!has(etcd.verdict) || etcd.verdict != "lost"'
        message: >-
          ${params.member} was not added, because quorum is lost: ${etcd.reason}. Start only the stopped voters that
          still have their data, or abandon the run.

    # Without its volume, the member would write to the disk below the mount point, and the next mount would hide its
    # data.
    - name: mounted
      let:
        joiner: 'etcd.members[params.member]'
        attested_lost: 'has(joiner.permanence) && joiner.permanence == "attested"'
      expect:
        that: 'params.unmounted || !has(joiner.unmounted) || attested_lost'
        message: >-
          ${params.member} was not added, because its data volume is missing: ${etcd.members[params.member].unmounted}.
          Mount the volume or its replacement. To use the directory as it is, attest that the old data is lost:
          `quorate attest ${cluster.name} ${params.member} --gone --reason '…'`.

    # Retried, because etcd refuses to add a member until all voters have been connected for 5 seconds, and members
    # report a stopped leader for 2 more. The undo runs only if the caller has no point of no return. It removes the new
    # voter before stopping it, because the removal may need its vote. It keeps a voter that has another ID, and one
    # that works unless `on_trial` is set. The finalizer removes a leftover learner, which would block every later join.
    - name: add
      let:
        is_voter: 'params.member in etcd.voters'
        follows_no_leader: 'has(joiner.follows) && !joiner.follows'
      etcd.member_add_learner: {member: "${params.member}", peers: "${params.peers}"}
      retry: {attempts: 80, delay: 250ms, on: [unhealthy_cluster, unavailable, timeout, conflict]}
      undo:
        - etcd.member_remove: {id: "${self.output.id}"}
          when: 'has(self.output) && is_voter && joiner.id == self.output.id && (params.on_trial || follows_no_leader)'
          retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}
        - host.service.mask: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
        - host.service.stop: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
          timeout: 90s
        - etcd.data_out: {member: "${params.member}", to: failed}
          when: '!(params.member in etcd.voters)'
      finally:
        - etcd.member_remove: {id: "${has(self.output) ? self.output.id : etcd.members[params.member].id}"}
          when: 'etcd.members[params.member].learner'

    # The next wait needs a quorum.
    - name: killed_after_add
      on_error: continue
      foreach:
        in: 'etcd.killed'
        as: killed_member
        do:
          - name: start_after_add
            host.service.start: {member: "${killed_member}", disabled: refuse}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}

    # A learner keeps reporting a leader that is gone, so quorate must know that it is a learner before it starts.
    - name: listed
      wait:
        until: 'has(etcd.members[params.member].started)'
        timeout: 1m
        poll: 250ms
        message: "${params.member} did not appear in the member list. Run `quorate clusters ${cluster.name}` to see every member."

    # The finalizer masks a member that did not join, because it would start as a separate cluster. Without a quorum,
    # `voters` is unknown, and `learner` is known only after a promotion. A promoted member that has its data stays
    # unmasked.
    - name: args
      let:
        promoted_without_quorum: '!has(etcd.voters) && has(joiner.learner)'
        was_observed: 'has(joiner.data) || has(joiner.permanence) || joiner.closed'
        lacks_data: '!has(joiner.data) || joiner.data != "present"'
      host.service.set_args:
        member: "${params.member}"
        args:
          initial-cluster-state: existing
          initial-cluster: "${steps.add.output.initial_cluster}"
      finally:
        - host.service.mask: {member: "${params.member}"}
          when: 'promoted_without_quorum && was_observed ? lacks_data : !(params.member in etcd.voters)'
        - host.service.reset_args: {member: "${params.member}"}
    - name: unmask
      host.service.unmask: {member: "${params.member}"}
      finally:
        - host.service.mask: {member: "${params.member}"}
          when: 'promoted_without_quorum && was_observed ? lacks_data : !(params.member in etcd.voters)'
    - name: start_learner
      host.service.start: {member: "${params.member}"}
      timeout: 2m
      retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
      on_error: continue
      finally:
        - host.service.stop: {member: "${params.member}"}
          when: 'etcd.members[params.member].learner'
        - etcd.data_out: {member: "${params.member}", to: failed}
          when: 'etcd.members[params.member].learner'

    # A learner exits if no voter answers it. If it failed for another reason, the last attempt reports that.
    - name: killed_at_start
      when: '!has(steps.start_learner.output)'
      on_error: continue
      foreach:
        in: 'etcd.killed'
        as: killed_member
        do:
          - name: start_for_learner
            host.service.start: {member: "${killed_member}", disabled: refuse}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
          - name: serves_learner
            wait:
              until: 'etcd.members[killed_member].serving'
              timeout: 10m
              poll: 500ms
              message: "${killed_member} was started again, but does not serve clients. Check its log."
    - name: learner_host
      when: '!has(steps.start_learner.output)'
      expect:
        that: 'hosts[hosts.of_member(params.member)].reachable'
        message: "${params.member} was not started, because its host ${hosts.of_member(params.member)} is unreachable."
    - name: start_learner_again
      when: '!has(steps.start_learner.output)'
      host.service.start: {member: "${params.member}"}
      timeout: 2m

    # A learner that receives a snapshot can be unresponsive for 7 seconds.
    - name: caught_up
      let:
        source: 'etcd.members[params.source]'
        source_is_lost: 'has(source.permanence)'
        either_exited: >-
          [params.member, params.source].exists(m, etcd.members[m].closed && hosts[hosts.of_member(m)].reachable)
        has_caught_up: 'joiner.revision + params.max_lag >= source.revision'
      wait:
        until: 'size(etcd.killed) > 0 || source_is_lost || etcd.verdict == "lost" || either_exited || has_caught_up'
        timeout: 20m
        poll: 500ms
        message: "${params.member} did not catch up. Check the log of ${params.member} and its connection to ${params.source}."
    - name: killed_in_catch_up
      on_error: continue
      foreach:
        in: 'etcd.killed'
        as: killed_member
        do:
          - name: start_in_catch_up
            host.service.start: {member: "${killed_member}", disabled: refuse}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
    - name: caught_up_again
      when: 'size(steps.killed_in_catch_up.output) > 0'
      wait:
        until: >-
          size(etcd.killed) > 0 || source_is_lost || etcd.verdict == "lost" || either_exited
          || (has_caught_up && etcd.has_quorum)
        timeout: 20m
        poll: 500ms
        message: "${params.member} did not catch up. Check the log of ${params.member} and its connection to ${params.source}."

    # Allow for a host that is rebooting.
    - name: stays_down
      let:
        either_port_closed: >-
          [params.member, params.source].exists(m, has(etcd.members[m].closed) && etcd.members[m].closed)
        quorum_is_lost: 'has(etcd.verdict) && etcd.verdict == "lost"'
      when: 'either_port_closed || quorum_is_lost'
      wait:
        until: 'source_is_lost || etcd.verdict == "lost" || either_exited || has_caught_up'
        for: 30s
        timeout: 20m
        poll: 1s
        message: "${params.member} did not catch up. Check the log of ${params.member} and its connection to ${params.source}."
    - name: source_lives
      expect:
        that: '!has(etcd.members[params.source].permanence)'
        message: >-
          ${params.source}, which was replicating to ${params.member}, is permanently lost too. Only the data on the
          other voters remains. Abandon this run, and the next run will start from the best remaining voter.
    - name: source_runs
      expect:
        that: '(!has(etcd.members[params.source].closed) || !etcd.members[params.source].closed) && etcd.verdict != "lost"'
        message: >-
          ${etcd.members[params.source].closed
          ? params.source + " stopped while it was replicating to " + params.member
          + ". Start the stopped member again."
          : "Quorum was lost while " + params.member
          + " was joining. Start only the stopped voters that still have their data, or abandon the run."}
    - name: runs
      expect:
        that: '!etcd.members[params.member].closed'
        message: "${params.member} exited before it caught up. Check its log."

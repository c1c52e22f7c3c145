title: Start the members
after: [check-logs]
steps:
    # Members start in parallel, because a start command may wait for a quorum. Attested members are not started.
    # Started members keep running if the run fails later.
    - name: start
      on_error: continue
      foreach:
        in: 'etcd.exited.filter(m, size(params.members) == 0 || m in params.members)'
        as: m
        mode: {parallel: 9}
        do:
          - name: own_data
            require: {check: own-data, member: "${m}"}
          - name: unit
            host.service.look: {member: "${m}"}
          # An operator's mask is theirs to remove.
          - name: not_masked
            expect:
              that: '!has(steps.unit.output.masked) || !steps.unit.output.masked || has(steps.unit.output.left_by)'
              message: >-
                ${m} is masked, so an operator may want it off. Find out why. quorate can start it once it is unmasked.
          # Without a quorum, keep an earlier run's mask: a rebuild may have left the member out on purpose.
          - name: not_held
            expect:
              that: '!has(steps.unit.output.left_by) || etcd.verdict == "degraded"'
              message: >-
                ${m} was masked by an earlier run (${steps.unit.output.left_by}), which may have rebuilt the cluster
                without it. Starting it could bring the old cluster back beside the new one. Check that run with
                `quorate runs`, on the quorate server that ran it. `quorate doctor ${cluster.name}` shows the command
                that removes the mask.
          - name: not_disabled
            expect:
              that: '!has(steps.unit.output.disabled) || !steps.unit.output.disabled'
              message: >-
                The unit of ${m} is disabled, so an operator may want it off. If not, enable it with `systemctl enable`
                so that quorate can start it.
          # A member whose WAL lags waits until it cannot outvote the best one. Each retry uses a new probe.
          # An isolated voter, or one that keeps restarting without data, can block the start until that voter is stopped.
          - name: outvoted
            let:
              member[v]: 'etcd.members[v]'
              service[v]: 'steps.units.output[v].next'
              wal[v]: 'steps.logs.output[v].log'
              # check-logs tried to read its WAL, so its host answers and it has data.
              was_read[v]: 'v in steps.logs.output || v in steps.logs.failed'
              runs_without_data[v]: 'service[v].running && has(service[v].data) && service[v].data != "present"'
              may_be_starting[v]: '!has(member[v].alive) && was_read[v]'
              is_selected[v]: 'size(params.members) == 0 || v in params.members'
              not_tried_yet[v]: '!(v in steps.start.failed) && !(v in steps.start.output)'
              serves_last_write[v]: 'has(member[v].revision) && member[v].revision >= etcd.committed.revision'
              logged_last_write[v]: >-
                v in steps.logs.output && wal[v].index >= etcd.committed.index && wal[v].term >= etcd.committed.term
              majority_is_alive: 'has(etcd.verdict) && etcd.verdict == "leaderless_alive"'
              blank_peer_could_vote[v]: 'steps.units.output.exists(b, b != v && runs_without_data[b])'
              may_vote[v]: 'member[v].may_run || (v in steps.units.output && runs_without_data[v]) || may_be_starting[v]'
              has_every_write[v]: '!has(etcd.committed) || etcd.operational || serves_last_write[v] || logged_last_write[v]'
              counts[v]: 'was_read[v] || member[v].may_run || majority_is_alive || blank_peer_could_vote[v]'
            etcd.may_start:
              member: "${m}"
              voters: "${etcd.voters}"
              logs: "${steps.logs.output}"
              # Includes members that were just started, or that keep restarting without data.
              running: "${etcd.voters.filter(v, may_vote[v])}"
              serving: "${etcd.voters.filter(v, etcd.members[v].serving)}"
              hanging: "${steps.units.output.filter(v, service[v].hangs)}"
              # The voters that this run has yet to start.
              down: "${etcd.down.filter(v, !(v in etcd.lost) && is_selected[v] && was_read[v] && not_tried_yet[v])}"
              # The voters that have every write known to be acknowledged.
              whole: "${etcd.voters.filter(v, has_every_write[v])}"
              # The voters whose writes must survive the election. A voter whose host is off counts only if a majority
              # is alive, or if a member without data could vote.
              heeded: "${etcd.not_lost.filter(v, !etcd.operational && counts[v])}"
            retry: {attempts: 45, delay: 1s, on: [not_in_sync]}
          # Check again, because the member may have waited for its turn or for an approval.
          - name: still_wanted
            expect:
              that: '!has(etcd.members[m].permanence) && etcd.members[m].data == "present"'
              message: >-
                ${m} was not started, because it was declared permanently lost or its data was replaced during the run.
          # Removes a mask left by an earlier run.
          - name: unblock
            when: 'has(steps.unit.output.left_by)'
            host.service.unmask: {member: "${m}"}
          # After an interruption, operators may have rebuilt the cluster without it.
          - name: process
            when: 'm in etcd.voters'
            host.service.start:
              member: "${m}"
              disabled: refuse
              beside: "${etcd.voters.filter(v, v != m && has(etcd.members[v].id)).map(v, etcd.members[v].id)}"
            timeout: 90s
    # If a copy of the data does not open either, a response may propose to replace the member.
    - name: failed_data
      on_error: continue
      foreach:
        in: 'steps.start.failed.filter(m, steps.start.kind[m] == "tool")'
        as: m
        do:
          - name: open_failed
            etcd.check_data: {member: "${m}"}
            timeout: 5m
            retry: {attempts: 3, delay: 1s, on: [conflict]}      # a supervisor's restart changed the files
    - name: any_down
      expect:
        that: 'size(steps.start.output) + size(steps.start.failed) > 0'
        message: "There is no member to start: none is known to be down with its data intact."
    - name: not_outvoted
      let:
        one_was_held_back: 'steps.start.failed.exists(m, steps.start.kind[m] == "conflict")'
        running_voters: 'etcd.voters.filter(v, etcd.members[v].may_run || v in steps.start.output)'
      expect:
        that: '!one_was_held_back || running_voters.size() >= quorum(size(etcd.voters))'
        message: >-
          Too few members could be started safely
          [${steps.start.failed.map(m, m + ": " + steps.start.why[m]).join(" | ")}]. Attest a member only if it is
          permanently lost: `quorate attest ${cluster.name} MEMBER --gone --despite-data --reason '…'`. Then run
          `quorate run etcd-start-members --cluster ${cluster.name} --override backoff --reason '…'`.
    - name: any_started
      let:
        attest_hint: >-
          etcd.has_quorum ? "If a member's data is damaged and no request to replace it follows, attest it with
          `--gone --despite-data`. " : ""
        failures: 'steps.start.failed.map(m, m + ": " + steps.start.why[m])'
      expect:
        that: 'steps.start.output.exists(m, has(steps.start.output[m].process))'
        message: >-
          No member could be started. ${size(steps.start.failed) == 0 ? "The members that were down are no longer
          voters." : "Fix the cause before the next start. " + attest_hint + failures.join("; ")}
    - name: enough_started
      let:
        startable: >-
          etcd.not_lost.filter(m, etcd.members[m].may_run
          || !(m in steps.start.failed && steps.start.kind[m] == "tool"))
      when: 'size(etcd.not_lost) >= quorum(size(etcd.voters))'
      expect:
        that: 'size(startable) >= quorum(size(etcd.voters))'
        message: >-
          The cluster has no quorum without the members that failed to start. Fix the cause before the next start.
          ${steps.start.failed.map(m, m + ": " + steps.start.why[m]).join(" | ")}

    # Also ends when too few members can come back for a quorum, or when all that were started have exited again.
    - name: quorum
      wait:
        until: >-
          etcd.has_quorum || size(etcd.not_lost) < quorum(size(etcd.voters))
          || steps.start.output.all(m, m in etcd.exited)
        timeout: 2m
        poll: 1s
        message: "The started members did not form a quorum. Check their logs and the network between them."
    - name: enough
      expect:
        that: 'etcd.verdict in ["healthy", "degraded"] || size(etcd.not_lost) >= quorum(size(etcd.voters))'
        message: >-
          The started members cannot form a quorum: ${size(etcd.lost)} of
          ${size(etcd.voters)} voters are permanently lost. The running members stay up so that a rebuild can use their
          data.
    - name: joined
      let:
        all_follow_or_exited: >-
          steps.start.output.all(m, m in etcd.exited || (has(etcd.members[m].follows) && etcd.members[m].follows))
      when: 'params.all'
      wait:
        until: 'all_follow_or_exited || etcd.verdict in ["lost", "leaderless_alive"]'
        timeout: 5m
        poll: 1s
        message: "Not every started member follows the leader. Check their logs."
    - name: exited
      on_error: continue
      foreach:
        in: 'steps.start.output.filter(m, m in etcd.exited && (params.all || !etcd.has_quorum))'
        as: m
        do:
          - name: exited_unit
            host.service.look: {member: "${m}"}
          - name: open_exited
            on_error: continue
            etcd.check_data: {member: "${m}"}
            timeout: 5m
            retry: {attempts: 3, delay: 1s, on: [conflict]}
    - name: stayed_up
      let:
        exits: 'steps.exited.output'
        exit_errors: >-
          exits.map(m, m + ": " + (has(exits[m].exited_unit.exit_error) ? exits[m].exited_unit.exit_error
          : has(exits[m].exited_unit.unwritable) ? exits[m].exited_unit.unwritable : "see its log"))
      expect:
        that: 'size(steps.exited.output) + size(steps.exited.failed) == 0'
        message: >-
          etcd exited again after its start. ${attest_hint}${exit_errors.join("; ")}

title: Snapshot the survivors
after: [inspect-members]
steps:
    # Snapshot each survivor. One that cannot be read is reported and left out.
    - name: save
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].alive || m in etcd.with_data)'
        as: m
        do:
          # Read the service's state before sending any signal, because a member that hangs is left as it is.
          - name: state
            host.service.look: {member: "${m}"}
          - name: goes_on
            expect:
              that: '!steps.state.output.hangs'
              message: "${m} hangs: ${steps.state.output.why}."
          - name: room_enough
            require: {check: enough-space, member: "${m}"}
          - name: comes_back
            when: '!etcd.members[m].serving'
            require: {check: restartable, member: "${m}"}
          # A process that has not opened its data yet cannot be identified.
          - name: known
            when: 'steps.state.output.crashing'
            wait:
              until: 'has(etcd.members[m].quiet)'
              timeout: 30s
              poll: 100ms
              message: "${m} keeps crashing, so its state is unknown. Check its log."
          # A member that was restarted without a quorum serves no client (`quiet`). It is stopped only while its data
          # is copied, so that a returning majority finds it running. The mask keeps other units from starting it. If an
          # attested member's host is unresponsive for 10 s, nothing keeps that member from starting.
          - name: quiet_mask
            when: 'etcd.members[m].quiet && steps.state.output.running && steps.state.output.on_demand && !steps.state.output.crashing'
            host.service.mask: {member: "${m}"}
            undo: [{host.service.unmask: {member: "${m}", whose: ours}}]
            finally:
              - host.service.unmask: {member: "${m}", whose: ours}
              - host.service.start: {member: "${m}"}
          # SIGTERM only, never SIGKILL.
          - name: quiet_stop
            when: 'etcd.members[m].quiet && steps.state.output.running'
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
            finally:
              - host.service.unmask: {member: "${m}", whose: ours}
                when: 'has(steps.quiet_mask.output)'
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
          # `logs-unchanged` compares against this position.
          - name: log
            etcd.log: {member: "${m}"}
          # An attestation also covers a member whose process quorate has never seen on its host, such as one whose disk
          # was moved.
          - name: quiet_copy
            let:
              is_lost_and_stopped: >-
                has(etcd.members[m].permanence) && !steps.state.output.running && !steps.state.output.answers
            when: 'is_lost_and_stopped || etcd.members[m].quiet || has(steps.quiet_stop.output)'
            # If the host dies during the copy, the run waits 6 minutes, then parks.
            etcd.data_copy: {member: "${m}", to: scratch}
            timeout: 10m
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          - name: quiet_unmask
            when: 'has(steps.quiet_mask.output)'
            host.service.unmask: {member: "${m}", whose: ours}
          - name: quiet_start
            when: 'has(steps.quiet_stop.output)'
            host.service.start: {member: "${m}", ended_by: "${steps.quiet_stop.output.ended_by}"}
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
          # The copy runs in its own network namespace, and is deleted afterwards.
          - name: scratch
            when: 'has(steps.quiet_copy.output)'
            etcd.scratch_start: {member: "${m}"}
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          - name: snapshot
            etcd.snapshot: {member: "${m}", of: "${has(steps.quiet_copy.output) ? 'scratch' : 'member'}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable]}
      on_error: continue

    # Unmask the members without data while the approval is pending, if another member is known to answer them.
    - name: blank_free
      foreach:
        in: 'etcd.members.filter(b, has(steps.blank.output.each[b].blank_mask))'
        as: b
        do:
          - name: blank_unmask
            let:
              our_mask: 'steps.blank.output.each[b].blank_mask'
            when: '!has(our_mask.blank) || our_mask.blank in ["answered", "silent"]'
            host.service.unmask:
              member: "${b}"
              whose: "${steps.blank.output.each[b].tries.on_demand ? 'ours' : 'any'}"
              blank: answered
            retry: {attempts: 15, delay: 1s, on: [refused_by_guard]}
          - name: blank_kept
            when: '!has(steps.blank_unmask.output)'
            record:
              note: >-
                ${b} has no data, and no other member is known to answer it, so starting it could create an empty
                cluster. It stays masked until this run adds it back or is rolled back.
    - name: saved
      expect:
        that: 'has(steps.save.output)'
        message: >-
          quorate cannot tell whether every voter is running, so no member was fenced. Run
          `quorate clusters ${cluster.name}` to see every reading.

    # With etcd authentication, no client can log in without a quorum, and from 3.6 not even the status is readable.
    # After a separate approval, such a member is stopped and copied. The copy accepts the password.
    - name: denied
      let:
        member[m]: 'etcd.members[m]'
        answers_requests[m]: 'has(member[m].alive) && member[m].alive && has(member[m].quiet) && !member[m].quiet'
      foreach:
        in: 'steps.save.failed.filter(m, steps.save.kind[m] == "denied" && (member[m].serving || answers_requests[m]))'
        as: m
        do:
          - name: denied_state
            host.service.look: {member: "${m}"}
          - name: denied_comes_back
            require: {check: restartable, member: "${m}"}
          - name: may_stop
            approve: {show: [evidence, loss, commands]}
          - name: denied_blank
            call: {playbook: etcd-stop-blank-members}
          - name: denied_mask
            when: 'steps.denied_state.output.on_demand'
            host.service.mask: {member: "${m}"}
            undo: [{host.service.unmask: {member: "${m}", whose: ours}}]
            finally:
              - host.service.unmask: {member: "${m}", whose: ours}
              - host.service.start: {member: "${m}"}
          - name: denied_stop
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo: [{host.service.start: {member: "${m}"}}]
            finally:
              - host.service.unmask: {member: "${m}", whose: ours}
                when: 'has(steps.denied_mask.output)'
              - host.service.start: {member: "${m}"}
          - name: denied_log
            etcd.log: {member: "${m}"}
          - name: denied_copy
            etcd.data_copy: {member: "${m}", to: scratch}
            timeout: 10m
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          - name: denied_unmask
            when: 'has(steps.denied_mask.output)'
            host.service.unmask: {member: "${m}", whose: ours}
          - name: denied_start
            host.service.start: {member: "${m}"}
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
          - name: denied_scratch
            etcd.scratch_start: {member: "${m}"}
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          - name: denied_snapshot
            etcd.snapshot: {member: "${m}", of: scratch}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable]}
      on_error: continue
    - name: denied_free
      when: 'size(steps.denied.output) + size(steps.denied.failed) > 0'
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].held && hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          # After a failed copy, it is not known whether another member answers it.
          - name: denied_blank_unmask
            let:
              # What the copy of each member `d` did about `m`.
              stop[d]: 'steps.denied.output[d].denied_blank.each[m]'
              is_harmless[d]: '!has(stop[d].blank_mask.blank) || stop[d].blank_mask.blank in ["answered", "silent"]'
              has_data: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
              may_start_safely: 'steps.denied.output.exists(d, has(stop[d].blank_mask) && is_harmless[d])'
              masked_by_retry: 'steps.denied.output.exists(d, has(stop[d].blank_mask) && !stop[d].tries.on_demand)'
            when: 'has_data || may_start_safely'
            host.service.unmask:
              member: "${m}"
              whose: "${masked_by_retry ? 'any' : 'ours'}"
              blank: answered
            retry: {attempts: 15, delay: 1s, on: [refused_by_guard]}
          - name: denied_blank_kept
            let:
              first_mask_is_gone: '!(m in steps.blank_free.output) || has(steps.blank_free.output[m].blank_unmask)'
            when: '!has(steps.denied_blank_unmask.output) && first_mask_is_gone'
            record:
              note: >-
                ${m} has no data, and no other member is known to answer it. It stays stopped until this run adds it
                back or is rolled back.

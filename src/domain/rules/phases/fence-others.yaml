title: Fence the other members
after: [choose-survivor]
needs_approval: true
steps:
    # Operators may have changed the cluster while the approval was pending.
    - name: can_still_start
      require: {check: restartable, member: "${chosen.member}"}

    # A rollback must not wait for a member that hangs to answer.
    - name: hung
      on_error: continue
      foreach:
        in: 'chosen.others.filter(m, !etcd.members[chosen.member].serving && hosts[hosts.of_member(m)].reachable)'
        as: m
        mode: {parallel: 9}
        do:
          - name: seen
            host.service.look: {member: "${m}"}
    - name: still_lost
      require: quorum-still-lost

    # Members without data could form an empty cluster once no survivor answers them, and the last such survivor may be
    # about to be fenced.
    - name: fence_blank
      when: '!etcd.members[chosen.member].serving && chosen.others.exists(m, m in steps.save.output || m in steps.save.failed)'
      call: {playbook: etcd-stop-blank-members}

    # An unreachable host is switched off if its controller answers. It stays off.
    - name: fence_power
      let:
        machine[m]: 'hosts[hosts.of_member(m)]'
      when: 'cluster.has_power'
      on_error: continue
      foreach:
        in: 'chosen.others.filter(m, !machine[m].reachable && has(machine[m].power) && has(etcd.members[m].permanence))'
        as: m
        mode: {parallel: 9}
        do:
          - name: fence_power_off
            power.off: {host: "${hosts.of_member(m)}"}

    # A member whose host is unreachable must be attested instead.
    - name: fence
      foreach:
        in: 'chosen.others.filter(m, hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          # Mask first, so that nothing starts it again.
          - name: fence_mask
            host.service.mask:
              member: "${m}"
              hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
            undo:
              - host.service.unmask:
                  member: "${m}"
                  blank: "${has(self.output.blank) ? self.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
          # Kills only a process that hangs. A rollback restores a mask that an operator had set.
          - name: fence_kill
            host.service.kill: {member: "${m}"}
            undo:
              - host.service.unmask:
                  member: "${m}"
                  blank: "${has(steps.fence_mask.output.blank) ? steps.fence_mask.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
              - host.service.start: {member: "${m}"}
                when: '!(has(etcd.members[m].data) && etcd.members[m].data != "present")'
              - host.service.mask: {member: "${m}"}
                when: '!steps.fence_mask.output.put'
          - name: fence_stop
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask:
                  member: "${m}"
                  blank: "${has(steps.fence_mask.output.blank) ? steps.fence_mask.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
                when: '!(has(etcd.members[m].data) && etcd.members[m].data != "present")'
              - host.service.mask: {member: "${m}"}
                when: '!steps.fence_mask.output.put'
          - name: fence_data
            etcd.data_out: {member: "${m}", to: old}
            undo: [{etcd.data_in: {member: "${m}", from: old}}]
          - name: fence_proof
            when: '!steps.fence_mask.output.put'
            host.service.look: {member: "${m}"}
          # Tells an operator's mask from this run's own. `fence_blank`, `blank` (inspect-members) and `denied_blank`
          # (snapshot-survivors) call etcd-stop-blank-members, whose loop `each` masks a member in its step `blank_mask`.
          # `put` is true if `fence_mask` added the mask, and `lies` is the member's service as inspect-members read it.
          - name: was_masked
            let:
              found_masked: >-
                !steps.fence_mask.output.put && has(steps.fence_proof.output.masked) && steps.fence_proof.output.masked
              masked_while_fencing: 'has(steps.fence_blank.output.each[m].blank_mask)'
              was_unmasked_at_start: 'has(steps.unread.output[m].lies.masked) && !steps.unread.output[m].lies.masked'
              retry_may_have_masked: 'size(steps.denied.failed) > 0 && was_unmasked_at_start'
              masked_while_inspecting: 'has(steps.blank.output.each[m].blank_mask)'
              masked_while_retrying: >-
                steps.denied.output.exists(d, has(steps.denied.output[d].denied_blank.each[m].blank_mask))
            when: >-
              found_masked && !masked_while_fencing && !retry_may_have_masked && !masked_while_inspecting
              && !masked_while_retrying
            record:
              note: >-
                ${m} was masked before this run, so an operator may want it off. This run unmasks and starts it when it
                rejoins. To keep it off, wait until the run has finished, then remove it from the cluster, stop it and
                mask it.
    - name: fenced
      require: others-fenced
    - name: still_apart
      when: 'params.force'
      require: force-is-safe

    # No member can accept writes now, so a WAL that is unchanged stays unchanged.
    - name: unmoved
      require: logs-unchanged

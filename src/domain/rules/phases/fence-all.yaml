title: Fence all members
after: [choose-backup]
needs_approval: true
steps:
    # Operators may have changed the cluster while the approval was pending.
    - name: can_still_start
      when: 'hosts[hosts.of_member(chosen.member)].reachable'
      require: {check: restartable, member: "${chosen.member}"}
    - name: still_lost
      require: quorum-still-lost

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
    - name: fence
      foreach:
        in: '([chosen.member] + chosen.others).filter(m, hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          # A member that has come back is not touched. `others-fenced` then refuses the restore.
          - name: fence_mask
            when: 'has(etcd.members[m].permanence)'
            host.service.mask: {member: "${m}"}
            undo: [{host.service.unmask: {member: "${m}"}}]
          - name: fence_stop
            when: 'has(steps.fence_mask.output)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask: {member: "${m}"}
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
          - name: fence_data
            when: 'has(steps.fence_mask.output)'
            etcd.data_out: {member: "${m}", to: old}
            undo: [{etcd.data_in: {member: "${m}", from: old}}]
    - name: fenced
      require: others-fenced
    - name: unmoved
      require: logs-unchanged

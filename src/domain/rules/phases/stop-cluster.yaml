title: Stop the cluster and keep its state
after: [choose-backup]
needs_approval: true
steps:
    # Operators may have changed the cluster while the approval was pending.
    - name: can_still_stop
      require: planned-stop

    # The unreachable host of an attested member is switched off if its controller answers. It stays off.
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
    - name: masks
      let:
        member[m]: 'etcd.members[m]'
        is_learner[m]: 'has(member[m].learner) && member[m].learner'
        stopped: 'steps.masks.output.map(m, m)'
      foreach:
        in: 'etcd.members.filter(m, (m in etcd.voters || is_learner[m]) && member[m].host != "" && machine[m].reachable)'
        as: m
        do:
          - name: fence_mask
            host.service.mask: {member: "${m}"}
            undo: [{host.service.unmask: {member: "${m}"}}]

    # The leader stops last, so that no election begins and it can apply all that the others have confirmed.
    - name: followers
      foreach:
        in: 'steps.masks.output.filter(m, !(has(member[m].leader) && member[m].leader))'
        as: m
        mode: {parallel: 9}
        do:
          - name: follower_stop
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask: {member: "${m}"}
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
    - name: leader
      foreach:
        in: 'steps.masks.output.filter(m, !(m in steps.followers.output))'
        as: m
        do:
          - name: leader_stop
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask: {member: "${m}"}
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'

    - use: keep-state

    # The restored member's own data is moved once the restore has succeeded.
    - name: fence
      foreach:
        in: 'steps.masks.output.filter(m, m != chosen.member)'
        as: m
        mode: {parallel: 9}
        do:
          - name: fence_data
            etcd.data_out: {member: "${m}", to: old}
            undo: [{etcd.data_in: {member: "${m}", from: old}}]
          - name: learner_left_out
            when: '!(m in chosen.others)'
            record:
              note: >-
                ${m} was a learner, and stays stopped and masked. After this run, add it with the playbook
                etcd-rejoin-member if you still need it.

title: Remove the lost members
after: [check-replacement]
before: [add-member]
needs_approval: true
steps:
    - name: units_now
      foreach:
        in: 'steps.units.output.map(m, m)'
        as: m
        do:
          - name: place_now
            call:
              playbook: etcd-check-place
              with: {member: "${m}", database: "${(steps.leader.output.map(v, steps.leader.output[v].save.bytes) + [0])[0]}"}

    # A corrupt member is still running, and may be the leader. The new member must copy the majority's data, and the
    # earlier snapshot was not of that data.
    - name: corrupt_leader
      when: 'has(etcd.alarms) && "CORRUPT" in etcd.alarms && params.member in etcd.leaders'
      etcd.move_leader: {member: "${params.member}"}
      retry: {attempts: 5, delay: 1s, on: [timeout, unavailable, other]}
    - name: majority_leads
      when: 'has(steps.corrupt_leader.output)'
      wait:
        until: 'size(etcd.not_following) == 0 && size(etcd.leaders) > 0 && !(params.member in etcd.leaders)'
        timeout: 1m
        poll: 500ms
        message: "The voters do not all follow a leader other than ${params.member}. No member was removed. Check their logs."
    - name: majority_snapshot
      when: 'has(steps.corrupt_leader.output)'
      etcd.snapshot: {member: "${steps.corrupt_leader.output.leader}"}
      timeout: 10m
      retry: {attempts: 2, delay: 1s, on: [timeout, unavailable, moved]}

    # With an empty directory it would start as a separate cluster. If it cannot be masked, nothing is removed.
    - name: hold
      when: '!(params.member in etcd.voters && has(etcd.members[params.member].follows) && etcd.members[params.member].follows)'
      host.service.mask: {member: "${params.member}"}
      undo: [{host.service.unmask: {member: "${params.member}"}}]

    # The point of no return. The member is removed by the ID that it was seen with, unless that would cost the quorum.
    # One that follows the leader is removed only during a CORRUPT alarm, when the engine enforces `hash-majority`.
    - name: remove
      irreversible: true
      etcd.member_remove:
        id: "${etcd.members[params.member].id}"
        live: '${has(etcd.alarms) && "CORRUPT" in etcd.alarms && params.member in etcd.following ? "remove" : "refuse"}'
      retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout]}

    # Other lost voters must go too before etcd accepts a new member. One that has come back stays.
    - name: remove_also
      foreach:
        in: 'params.also.filter(m, !(has(etcd.members[m].alive) && etcd.members[m].alive))'
        as: m
        do:
          - name: remove_one
            when: '!(has(etcd.members[m].alive) && etcd.members[m].alive)'
            etcd.member_remove: {id: "${etcd.members[m].id}", live: refuse}
            retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}
    - name: away
      let:
        also_removed: 'params.also.filter(m, m in steps.remove_also.output && !(m in etcd.voters))'
      foreach:
        in: '([params.member] + also_removed).filter(m, m in steps.units.output)'
        as: m
        do:
          # If a voter of this name appears from here on, an operator has added it back.
          - name: still_out
            require: {check: not-a-voter, member: "${m}"}
          - name: hold_also
            let:
              not_held_yet: 'm != params.member || !has(steps.hold.output)'
              is_out_of_cluster: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            when: 'not_held_yet && is_out_of_cluster'
            host.service.mask: {member: "${m}"}
          - name: stop
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
          - name: old_data
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            etcd.data_out: {member: "${m}", to: old}
          - name: kept
            when: 'has(steps.units_now.output[m].place_now.unit.data) && steps.units_now.output[m].place_now.unit.data == "present"'
            record:
              note: "The old data of ${m} is kept in ${steps.old_data.output.path}. The cluster does not need it."

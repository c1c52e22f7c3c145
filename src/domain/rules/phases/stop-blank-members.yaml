title: Stop the members without data
steps:
    # Wait for every host to answer. A member whose host misses one probe would otherwise be overlooked.
    - name: all_seen
      let:
        member[m]: 'etcd.members[m]'
        never_started[m]: 'has(member[m].started) && !member[m].started'
        host_reported[m]: '(has(member[m].data) || has(member[m].permanence)) && hosts[member[m].host].reachable'
      on_error: continue
      wait:
        until: 'etcd.voters.all(m, member[m].serving || member[m].host == "" || never_started[m] || host_reported[m])'
        timeout: 10s
        poll: 500ms
        message: "Some hosts did not answer. Run `quorate clusters ${cluster.name}` to see every member."

    # A member that is still reading its database is as unresponsive as one that hangs.
    - name: hung
      on_error: continue
      foreach:
        in: 'etcd.members.filter(m, !etcd.members[m].serving && etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
        as: m
        mode: {parallel: 9}
        do:
          - name: seen
            host.service.look: {member: "${m}"}

    # This includes a member whose volume is not mounted, because etcd would start on the empty mount point.
    - name: each
      let:
        is_reachable[m]: 'member[m].host != "" && hosts[hosts.of_member(m)].reachable'
      foreach:
        in: 'etcd.voters.filter(m, !(m in etcd.with_data) && !member[m].serving && is_reachable[m])'
        as: m
        do:
          - name: tries
            host.service.look: {member: "${m}"}
          # The poll interval is chosen not to coincide with the member's restarts.
          - name: between_tries
            let:
              service: 'steps.tries.output'
              has_started_before: '!has(etcd.members[m].started) || etcd.members[m].started'
            when: '(service.running || service.maskable) && !service.hangs && has_started_before'
            on_error: continue
            wait:
              until: 'has(etcd.members[m].quiet)'
              timeout: 30s
              poll: 300ms
              message: "The state of ${m} is unknown, because it keeps restarting. Check its log."
          # Mask the member, or a dependent unit, a socket or a supervisor would start it again.
          - name: blank_mask
            let:
              is_blank: '!service.hangs && service.data != "present"'
            when: 'etcd.members[m].quiet && has(etcd.members[m].quiet) && service.maskable && is_blank'
            host.service.mask:
              member: "${m}"
              hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
            undo:
              - host.service.unmask:
                  member: "${m}"
                  whose: "${steps.tries.output.on_demand ? 'ours' : 'any'}"
                  blank: "${has(self.output.blank) ? self.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
                when: 'hosts[hosts.of_member(m)].reachable'
          # Also stops a member that started between the reading and the mask.
          - name: blank_stop
            when: 'etcd.members[m].quiet && (service.running || has(steps.blank_mask.output)) && is_blank'
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask:
                  member: "${m}"
                  whose: "${steps.tries.output.on_demand ? 'ours' : 'any'}"
                  blank: "${has(steps.blank_mask.output.blank) ? steps.blank_mask.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
                when: 'has(steps.blank_mask.output) && hosts[hosts.of_member(m)].reachable'
              - host.service.start: {member: "${m}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
          - name: blank_stopped
            when: 'has(steps.blank_stop.output) && steps.tries.output.running'
            record:
              note: >-
                ${m} has no data and kept restarting, so it was stopped (for a static pod, by moving its manifest
                aside). This run starts it again only to rejoin the cluster. A rollback does not start it.
    - name: none_missed
      require: no-empty-bootstrap

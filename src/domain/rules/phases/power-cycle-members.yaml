title: Switch the silent hosts off and on
after: [check-power-cycle]
needs_approval: true
steps:
    - name: cycle
      foreach:
        in: 'steps.silent.output.map(m, m)'
        as: m
        until: 'size(params.members) == 0 && etcd.has_quorum'
        do:
          # The host or the quorum may have come back since the approval.
          - name: power_off
            let:
              is_dead: '!hosts[hosts.of_member(m)].reachable && !etcd.members[m].serving'
              has_quorum: 'has(etcd.has_quorum) && etcd.has_quorum'
            when: 'is_dead && (size(params.members) > 0 || !has_quorum)'
            power.off: {host: "${hosts.of_member(m)}"}
            retry: {attempts: 2, delay: 2s, on: [timeout, unavailable]}
          - name: power_on
            when: 'has(steps.power_off.output)'
            power.on: {host: "${hosts.of_member(m)}"}
            retry: {attempts: 5, delay: 5s, on: [timeout, unavailable]}

          # With five voters, one member cannot form a quorum, so its host's answer is enough to go on.
          - name: booted
            when: 'has(steps.power_off.output)'
            on_error: continue
            wait:
              until: 'hosts[hosts.of_member(m)].reachable || m in etcd.following'
              timeout: 15m
              poll: 2s
              message: "The host of ${m} was switched on but does not answer. Check its console."
          - name: serving
            when: 'has(steps.power_off.output) && hosts[hosts.of_member(m)].reachable'
            on_error: continue
            wait:
              until: 'm in etcd.following'
              timeout: 1m
              poll: 2s
              message: "The host of ${m} answers, but ${m} does not follow a leader yet."

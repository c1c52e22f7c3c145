title: Check the members' data
before: [start-in-order]
steps:
    # Without a leader, the next election decides what the cluster holds. A voter whose data was replaced could elect
    # one that lags. It must be stopped if it runs, or attested if it is down.
    - name: remember
      let:
        member[m]: 'etcd.members[m]'
        is_given_up[m]: 'm in etcd.lost && member[m].data == "present"'
      foreach:
        in: 'etcd.voters.filter(m, !etcd.operational && has(member[m].replaced) && !is_given_up[m])'
        as: m
        do:
          - name: remembers
            require: {check: own-data, member: "${m}"}

    # Find the members that hang, and those that a manual restore has pointed at another directory.
    - name: units
      let:
        is_observed[m]: 'has(member[m].data) || member[m].may_run'
      on_error: continue
      foreach:
        in: 'etcd.voters.filter(m, !etcd.operational && !member[m].serving && is_observed[m])'
        as: m
        mode: {parallel: 9}
        do:
          - name: next
            host.service.look: {member: "${m}"}
          - name: blank
            when: 'steps.next.output.running && has(steps.next.output.data) && steps.next.output.data != "present"'
            record:
              note: >-
                ${m} has no data and keeps restarting. It could vote for a member that is missing writes, so this run
                starts only members that have every write. To start the others after this run, stop the service of ${m}
                and run this playbook again.
    - name: same_places
      let:
        services: 'steps.units.output'
        is_attested[m]: 'has(member[m].permanence) && member[m].permanence == "attested"'
        repointed: 'services.filter(m, has(services[m].next.repointed))'
      expect:
        that: '!services.exists(m, has(services[m].next.repointed) && !is_attested[m])'
        message: >-
          No member was started, because a service's settings do not match the inventory (${repointed.map(m, m + ": " +
          services[m].next.repointed).join("; ")}). If a manual restore is in progress, finish it on every host, then
          start the members manually.

    # The WAL of a member that ran with --force-new-cluster would look like the best one. An operator must decide which
    # cluster is meant.
    - name: forced
      foreach:
        in: >-
          services.filter(m, size(etcd.voters) > 1 && has(services[m].next.lists) && !has(etcd.members[m].permanence))
        as: m
        do:
          - name: not_forced
            require: {check: own-data, member: "${m}"}

    # Lost data is not always visible, for example after a machine was rolled back. A write may then be in only one WAL.
    - name: logs
      on_error: continue
      foreach:
        in: 'etcd.with_data.filter(m, !etcd.operational)'
        as: m
        mode: {parallel: 9}
        do:
          - name: log
            etcd.log: {member: "${m}"}
            retry: {attempts: 2, on: [timeout, unavailable]}

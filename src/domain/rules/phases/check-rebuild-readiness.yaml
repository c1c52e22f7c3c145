title: Check that each host could be rebuilt
before: [rehearse-rebuild]
steps:
    - name: on_hosts
      expect: {that: '"host_access" in cluster.etcd.capabilities', message: "This playbook does not support StatefulSets."}
    - name: all_there
      expect:
        that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
        message: "The drill did not run, because it needs a healthy cluster and the verdict is ${etcd.verdict}."
    - name: hosts_fit
      foreach:
        in: 'etcd.voters'
        as: m
        do:
          - name: service
            host.service.look: {member: "${m}"}
          - name: startable
            expect:
              that: '!has(steps.service.output.unstartable)'
              message: "A rebuild could not restart ${m}: ${steps.service.output.unstartable}."
          - name: writable
            expect:
              that: '!has(steps.service.output.unwritable)'
              message: "A rebuild could not restore ${m}: ${steps.service.output.unwritable}."
          - name: no_flag
            expect:
              that: '!has(steps.service.output.forces)'
              message: "${m} runs with --force-new-cluster (${steps.service.output.forces})."
          - name: earned
            expect:
              that: 'etcd.members[m].earned'
              message: >-
                The host of ${m} does not report the member's process, so quorate would not trust its report that ${m}
                is lost. Run `quorate doctor ${cluster.name}`.
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.enough'
              message: >-
                ${m} has too little disk space for a copy and a restored data directory (`etcd.backups.min_free`), or
                its backup disk is read-only.

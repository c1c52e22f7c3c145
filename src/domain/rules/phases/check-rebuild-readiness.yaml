title: Check that each host could be rebuilt
before: [rehearse-rebuild]
steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: The volumes of a stateful set are not reached by this playbook.}
    - name: all_there
      expect:
        that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
        message: "The cluster is ${etcd.verdict}: nothing is rehearsed on its hosts now."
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
              message: "${m} could not be started again: ${steps.service.output.unstartable}."
          - name: writable
            expect:
              that: '!has(steps.service.output.unwritable)'
              message: "${m} could not be restored: ${steps.service.output.unwritable}."
          - name: no_flag
            expect:
              that: '!has(steps.service.output.forces)'
              message: "${m} runs with --force-new-cluster (${steps.service.output.forces})."
          - name: earned
            expect:
              that: 'etcd.members[m].earned'
              message: "The host of ${m} does not show it, and would not be believed that it is gone: see `quorate doctor`."
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.enough'
              message: "${m} lacks room for a copy and a restored directory (etcd.backups.min_free), or the disk of its backups is read-only."

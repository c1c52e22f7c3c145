title: Rehearse a rebuild on copies
after: [check-rebuild-readiness]
steps:
    # Uses one member, and the leader only if there is no other.
    - name: rehearsal
      foreach:
        in: '[(etcd.voters.filter(v, !(v in etcd.leaders)) + etcd.voters)[0]]'
        as: m
        do:
          - name: room_for_all
            let:
              disk: 'steps.hosts_fit.output[m].room'
              copy_bytes: 'disk.data_bytes + 134217728'
            expect:
              that: 'disk.free_bytes > (size(etcd.voters) + 2) * copy_bytes'
              message: >-
                ${m} has too little disk space for the drill, which needs a snapshot and one copy of the data per voter.
          - name: snapshot
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 3, delay: 1s, on: [timeout, unavailable, moved]}
          - name: rebuild
            etcd.drill: {member: "${m}", voters: "${size(etcd.voters)}"}
            timeout: 30m

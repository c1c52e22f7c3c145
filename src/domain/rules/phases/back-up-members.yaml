title: Back up each voter
steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: "This playbook does not support StatefulSets."}

    # One full disk must not prevent the other backups.
    - name: each
      on_error: continue
      foreach:
        in: >-
          etcd.voters.filter(m, has(etcd.members[m].follows) && etcd.members[m].follows
            && (!has(etcd.members[m].replaced) || etcd.voters.all(v, has(etcd.members[v].replaced)))
            && etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)
        as: m
        do:
          - name: snapshot
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 3, delay: 1s, on: [timeout, unavailable, moved]}
          - name: sound
            expect:
              that: '!has(steps.snapshot.output.why_not)'
              message: "${m} was not backed up: ${steps.snapshot.output.why_not}."
          - name: restorable
            etcd.verify_snapshot: {member: "${m}", snapshot: "${steps.snapshot.output}"}
          - name: keep
            etcd.keep_backup: {member: "${m}", snapshot: "${steps.snapshot.output}"}
    - name: any
      expect:
        that: 'size(steps.each.output) > 0'
        message: >-
          No backup was made. ${size(steps.each.failed) == 0 ? "No voter follows a leader and has a reachable host." :
          steps.each.failed.map(m, m + ": " + steps.each.why[m]).join(" | ")}
    - name: missing
      when: 'size(steps.each.failed) > 0'
      record:
        note: 'Some members were not backed up. ${steps.each.failed.map(m, m + ": " + steps.each.why[m]).join(" | ")}'

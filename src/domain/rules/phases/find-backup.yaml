title: Find the backups
steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: "This playbook does not support StatefulSets."}
    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      require: quorum-still-lost

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {given_up: "${etcd.voters.filter(m, etcd.members[m].permanence == 'attested')}"}
      finally: [{etcd.unclaim: {}}]

    # One host with a backup is enough.
    - name: find
      on_error: continue
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
        as: m
        do:
          - name: backup
            etcd.take_backup: {member: "${m}", backup: "${params.backup}"}
    - name: any
      expect:
        that: 'size(steps.find.output) > 0'
        message: 'No reachable host has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}'

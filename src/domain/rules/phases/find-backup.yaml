title: Find the backups
options: [file]
steps:
    - name: on_hosts
      expect: {that: '"host_access" in cluster.etcd.capabilities', message: "For a StatefulSet, run etcd-restore-statefulset."}
    - use: check-source

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      let:
        is_given_up[m]: 'has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested"'
        receivers: 'etcd.voters.filter(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
      etcd.claim: {given_up: "${etcd.voters.filter(m, is_given_up[m])}"}
      finally: [{etcd.unclaim: {}}]

    - use: gather-backups
    - name: any
      expect:
        that: 'size(steps.find.output) + size(steps.from_file.output) > 0'
        message: >-
          No usable backup was found on a reachable host. `quorate backups ${cluster.name}` lists the backups.
          ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
          == 0 ? "" : " | " + steps.from_bucket.why[steps.from_bucket.failed[0]]}

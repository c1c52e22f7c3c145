title: Find the backups
steps:
    - name: on_hosts
      expect: {that: '"host_access" in cluster.etcd.capabilities', message: "For a StatefulSet, run etcd-restore-statefulset."}
    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      require: quorum-still-lost

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {given_up: "${etcd.voters.filter(m, etcd.members[m].permanence == 'attested')}"}
      finally: [{etcd.unclaim: {}}]

    # Copy the bucket's backup to one member. If that fails, the approver can still accept a local backup.
    - name: from_bucket
      on_error: continue
      foreach:
        in: 'etcd.voters.filter(m, has(cluster.etcd.bucket) && etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
        as: m
        until: 'size(steps.from_bucket.output) > 0'
        do:
          - name: s3_download
            etcd.download_backup: {member: "${m}", backup: "${params.backup}"}
            retry: {attempts: 2, delay: 1s, on: [unavailable]}
          - name: s3_warnings
            when: 'size(steps.s3_download.output.warnings) > 0'
            record: {note: '${steps.s3_download.output.warnings.join(" ")}'}
    - name: s3_unused
      when: 'size(steps.from_bucket.output) == 0 && size(steps.from_bucket.failed) > 0'
      record:
        note: "No backup was downloaded: ${steps.from_bucket.why[steps.from_bucket.failed[0]]}"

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
        message: >-
          No reachable host has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
          == 0 ? "" : " | " + steps.from_bucket.why[steps.from_bucket.failed[0]]}

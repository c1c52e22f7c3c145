title: Find the backups
options: [file]
steps:
    - name: on_hosts
      expect: {that: '"host_access" in cluster.etcd.capabilities', message: "For a StatefulSet, run etcd-restore-statefulset."}
    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      let:
        has_file: 'has(params.file) && params.file != ""'
      when: '!run.rolls_back'
      require: quorum-still-lost
    - name: can_stop
      when: 'run.rolls_back'
      require: planned-stop
    - name: one_source
      when: 'has_file'
      expect: {that: 'params.backup == ""', message: "Set either `backup` or `file`, not both."}

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      let:
        is_given_up[m]: 'has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested"'
      etcd.claim: {given_up: "${etcd.voters.filter(m, is_given_up[m])}"}
      finally: [{etcd.unclaim: {}}]

    # A file on the server takes the place of all backups.
    - name: from_file
      let:
        receivers: 'etcd.voters.filter(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
      foreach:
        in: 'receivers.filter(m, has_file)'
        as: m
        until: 'size(steps.from_file.output) > 0'
        do:
          - name: load
            etcd.load_snapshot: {member: "${m}", file: "${params.file}"}

    # Copy the bucket's backup to one member. If that fails, the approver can still accept a local backup. A missing or
    # wrong private key stops the run instead, unless a member has that backup already.
    - name: from_bucket
      let:
        downloads: 'steps.from_bucket.output'
      on_error: continue
      foreach:
        in: 'receivers.filter(m, has(cluster.etcd.bucket) && !has_file)'
        as: m
        until: 'downloads.exists(m, !has(downloads[m].s3_download.locked))'
        do:
          - name: s3_download
            etcd.download_backup: {member: "${m}", backup: "${params.backup}"}
            retry: {attempts: 2, delay: 1s, on: [unavailable]}
          - name: s3_warnings
            when: 'size(steps.s3_download.output.warnings) > 0 && !has(steps.s3_download.output.locked)'
            record: {note: '${steps.s3_download.output.warnings.join(" ")}'}
    - name: s3_unlocked
      let:
        locks: 'downloads.filter(m, has(downloads[m].s3_download.locked)).map(m, downloads[m].s3_download.locked)'
      when: 'size(locks) > 0'
      expect: {that: 'size(locks) < size(downloads)', message: '${locks[0]}'}
    - name: s3_unused
      when: 'size(steps.from_bucket.output) == 0 && size(steps.from_bucket.failed) > 0'
      record:
        note: "No backup was downloaded: ${steps.from_bucket.why[steps.from_bucket.failed[0]]}"

    # One host with a backup is enough.
    - name: find
      on_error: continue
      foreach:
        in: 'receivers.filter(m, !has_file)'
        as: m
        do:
          - name: backup
            etcd.take_backup: {member: "${m}", backup: "${params.backup}"}
    - name: any
      expect:
        that: 'size(steps.find.output) + size(steps.from_file.output) > 0'
        message: >-
          No reachable host has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
          == 0 ? "" : " | " + steps.from_bucket.why[steps.from_bucket.failed[0]]}

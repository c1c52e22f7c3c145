title: Find and choose the backup
options: [file]
steps:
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

    # Checks the retention policy, the volumes, the owner, autoscalers and unresponsive nodes.
    - name: fit
      statefulset.look: {}

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally:
        - statefulset.close: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - etcd.unclaim: {}

    - name: volumes
      foreach:
        in: 'etcd.voters'
        as: m
        mode: {parallel: 5}
        do:
          - name: open
            statefulset.open: {member: "${m}"}
    - name: any_volume
      expect:
        that: 'steps.volumes.output.exists(m, steps.volumes.output[m].open.there)'
        message: "No pod has a volume to restore to. Check the PersistentVolumeClaims."

    # A file on the server takes the place of all backups.
    - name: from_file
      let:
        receivers: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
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
          No volume has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
          == 0 ? "" : " | " + steps.from_bucket.why[steps.from_bucket.failed[0]]}
    - name: choose
      etcd.choose_survivor: {among: ["${steps.find.output}", "${steps.from_file.output}"], unread: "${steps.find.why}"}
      register: chosen

    # This fails on an empty volume. A WAL that is found is reported, and `logs-unchanged` compares against it.
    # A roll-back reads the WALs after its stop.
    - name: logs
      on_error: continue
      foreach:
        in: 'receivers.filter(m, !run.rolls_back)'
        as: m
        do:
          - name: log
            etcd.log: {member: "${m}"}
    - name: space_enough
      require: {check: enough-space, member: "${chosen.member}", database: "${chosen.bytes}"}
    - name: set
      statefulset.look: {around: "${chosen.member}"}
      register: set

    # Before a running cluster is stopped or a foreign file is trusted, start etcd on a copy and log in to it.
    - name: trial
      let:
        is_serving: 'chosen.member in etcd.following'
      when: 'run.rolls_back || size(steps.from_file.output) > 0'
      etcd.try_backup:
        member: "${chosen.member}"
        against: '${!run.rolls_back ? "" : is_serving ? chosen.member : etcd.following[0]}'

    # The leader usually has the most complete data, which a roll-back keeps.
    - name: space_to_keep
      foreach:
        in: 'run.rolls_back ? etcd.leaders : []'
        as: m
        do:
          - name: leader_space
            require: {check: enough-space, member: "${m}"}

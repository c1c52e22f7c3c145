title: Find and choose the backup
steps:
    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      require: quorum-still-lost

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

    # Copy the bucket's backup to one member. If that fails, the approver can still accept a local backup.
    - name: from_bucket
      on_error: continue
      foreach:
        in: 'steps.volumes.output.filter(m, has(cluster.etcd.bucket) && steps.volumes.output[m].open.there)'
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

    - name: find
      on_error: continue
      foreach:
        in: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
        as: m
        do:
          - name: backup
            etcd.take_backup: {member: "${m}", backup: "${params.backup}"}
    - name: any
      expect:
        that: 'size(steps.find.output) > 0'
        message: >-
          No volume has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
          == 0 ? "" : " | " + steps.from_bucket.why[steps.from_bucket.failed[0]]}
    - name: choose
      etcd.choose_survivor: {among: "${steps.find.output}", unread: "${steps.find.why}"}
      register: chosen

    # This fails on an empty volume. A WAL that is found is reported, and `logs-unchanged` compares against it.
    - name: logs
      on_error: continue
      foreach:
        in: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
        as: m
        do:
          - name: log
            etcd.log: {member: "${m}"}
    - name: space_enough
      require: {check: enough-space, member: "${chosen.member}", database: "${chosen.bytes}"}
    - name: set
      statefulset.look: {around: "${chosen.member}"}
      register: set

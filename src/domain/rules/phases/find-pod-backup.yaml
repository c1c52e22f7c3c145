title: Find and choose the backup
options: [file]
steps:
    - use: check-source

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
      let:
        receivers: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
      expect:
        that: 'size(receivers) > 0'
        message: "No pod has a volume to restore to. Check the PersistentVolumeClaims."

    - use: gather-backups
    - name: any
      expect:
        that: 'size(steps.find.output) + size(steps.from_file.output) > 0'
        message: >-
          No usable backup was found on a volume. `quorate backups ${cluster.name}` lists the backups.
          ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join(" | ")}${size(steps.from_bucket.failed)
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

    - use: try-backup

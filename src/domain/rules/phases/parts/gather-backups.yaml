    # A file on the server takes the place of all backups.
    - name: from_file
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

    # One member with a backup is enough.
    - name: find
      on_error: continue
      foreach:
        in: 'receivers.filter(m, !has_file)'
        as: m
        do:
          - name: backup
            etcd.take_backup: {member: "${m}", backup: "${params.backup}"}

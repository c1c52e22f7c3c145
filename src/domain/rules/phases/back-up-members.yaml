title: Back up each voter
steps:
    # A restored copy matches its own member even if that member's data is wrong, so compare the voters first.
    - name: voter_hashes
      etcd.compare_hashes:
        ignore: >-
          ${cluster.etcd.layout == "endpoints" && !has(etcd.following) ? [] :
          etcd.following.filter(m, has(etcd.members[m].replaced) && !etcd.voters.all(v, has(etcd.members[v].replaced)))}
    - name: voter_hashes_warning
      when: 'steps.voter_hashes.output.warning != ""'
      record: {note: 'Warning: ${steps.voter_hashes.output.warning}'}

    # One full disk must not prevent the other backups. A voter whose data was replaced is skipped, unless all were.
    - name: each
      on_error: continue
      foreach:
        in: >-
          !("read_data" in cluster.etcd.capabilities) ? [] : etcd.following.filter(m, etcd.members[m].host != ""
            && !(m in steps.voter_hashes.output.excluded)
            && (!has(etcd.members[m].replaced) || etcd.voters.all(v, has(etcd.members[v].replaced)))
            && (cluster.etcd.layout == "statefulset" || hosts[etcd.members[m].host].reachable))
        as: m
        do:
          - name: helper_pod
            when: 'cluster.etcd.layout == "statefulset"'
            statefulset.open: {member: "${m}"}
            finally:
              - statefulset.close: {}
                retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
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
          - name: kept_at
            record:
              note: >-
                The backup of ${m} is ${steps.keep.output.path} on its
                ${cluster.etcd.layout == "statefulset" ? "volume" : "host"}
                (revision ${steps.snapshot.output.revision}, ${format_bytes(steps.keep.output.backup_bytes)}).
    # Without access to the data, one voter's snapshot is streamed to the server. Followers go first, to spare the leader.
    # If no member has ever answered at its own URL, a load balancer in `etcd.endpoints` may still lead to one.
    - name: to_server
      on_error: continue
      foreach:
        in: >-
          "read_data" in cluster.etcd.capabilities ? [] :
            cluster.etcd.layout == "endpoints" && !has(etcd.following) ? etcd.members.filter(m, true) :
            (etcd.following.filter(m, !(m in etcd.leaders)) + etcd.following.filter(m, m in etcd.leaders))
            .filter(m, !(m in steps.voter_hashes.output.excluded))
            .filter(m, !has(etcd.members[m].replaced) || etcd.voters.all(v, has(etcd.members[v].replaced)))
        as: m
        until: 'size(steps.to_server.output) > 0'
        do:
          - name: save
            etcd.save_backup: {member: "${m}", from: '${has(etcd.following) ? "member" : "endpoints"}'}
            retry: {attempts: 2, delay: 1s, on: [unavailable, moved]}
          - name: saved_at
            record:
              note: >-
                The backup of ${has(etcd.following) ? m : "one voter"} is ${steps.save.output.path} on the quorate server
                (revision ${steps.save.output.revision}, ${format_bytes(steps.save.output.backup_bytes)}).
    - name: any
      expect:
        that: 'size(steps.each.output) + size(steps.to_server.output) > 0'
        message: >-
          No backup was made. ${size(steps.each.failed) + size(steps.to_server.failed) == 0 ?
          "No voter follows a leader, has the majority's data and has a reachable host." :
          (steps.each.failed.map(m, m + ": " + steps.each.why[m])
          + steps.to_server.failed.map(m, m + ": " + steps.to_server.why[m])).join(" | ")}
    - name: missing
      when: 'size(steps.each.failed) > 0'
      record:
        note: 'Some members were not backed up. ${steps.each.failed.map(m, m + ": " + steps.each.why[m]).join(" | ")}'

    # One copy in the bucket is enough. A member that lags behind another is not used.
    - name: to_bucket
      on_error: continue
      foreach:
        in: >-
          steps.each.output.filter(m, has(cluster.etcd.bucket)
            && steps.each.output.all(v, steps.each.output[v].snapshot.revision <= steps.each.output[m].snapshot.revision))
            + steps.to_server.output.filter(m, has(cluster.etcd.bucket))
        as: m
        until: 'size(steps.to_bucket.output) > 0'
        do:
          - name: s3_helper_pod
            when: 'cluster.etcd.layout == "statefulset"'
            statefulset.open: {member: "${m}"}
            finally:
              - statefulset.close: {}
                retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
          - name: s3_upload
            etcd.upload_backup: {member: "${m}"}
            retry: {attempts: 2, delay: 1s, on: [unavailable]}
          - name: uploaded_to
            record: {note: 'The backup of ${m} was uploaded to ${steps.s3_upload.output.url}.'}
          - name: s3_upload_warnings
            when: 'size(steps.s3_upload.output.warnings) > 0'
            record: {note: 'Warning: ${steps.s3_upload.output.warnings.join(" ")}'}
    - name: s3_stored
      when: 'has(cluster.etcd.bucket)'
      expect:
        that: 'size(steps.to_bucket.output) > 0'
        message: "The local backups were kept, but the upload failed: ${steps.to_bucket.why[steps.to_bucket.failed[0]]}"

title: Back up each voter
steps:
    # A restored copy matches its own member even if that member's data is wrong, so compare the voters first.
    - name: voter_hashes
      let:
        only_load_balancer: 'cluster.etcd.layout == "endpoints" && !has(etcd.following)'
        all_were_replaced: 'etcd.voters.all(v, has(etcd.members[v].replaced))'
      etcd.compare_hashes:
        ignore: >-
          ${only_load_balancer ? [] : etcd.following.filter(m, has(etcd.members[m].replaced) && !all_were_replaced)}
    - name: voter_hashes_warning
      when: 'steps.voter_hashes.output.warning != ""'
      record: {note: 'Warning: ${steps.voter_hashes.output.warning}'}

    # One full disk must not prevent the other backups. A voter whose data was replaced is skipped, unless all were.
    # After a failed upload, the schedule starts a run that takes no snapshot and only uploads.
    - name: each
      let:
        only_uploads: 'has(run.pending_upload)'
        can_read_data: '"read_data" in cluster.etcd.capabilities'
        has_host[m]: 'etcd.members[m].host != ""'
        agrees[m]: '!(m in steps.voter_hashes.output.excluded)'
        has_original_data[m]: '!has(etcd.members[m].replaced) || all_were_replaced'
        is_reachable[m]: 'cluster.etcd.layout == "statefulset" || hosts[etcd.members[m].host].reachable'
      on_error: continue
      foreach:
        in: >-
          only_uploads || !can_read_data ? []
          : etcd.following.filter(m, has_host[m] && agrees[m] && has_original_data[m] && is_reachable[m])
        as: m
        do:
          - name: helper_pod
            when: 'cluster.etcd.layout == "statefulset"'
            statefulset.open: {member: "${m}"}
            finally:
              - statefulset.close: {}
                retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
          # If this fails, as on an outdated agent, the snapshot may fit all the same.
          - name: prune_backups
            on_error: continue
            etcd.prune_backups: {member: "${m}"}
          - name: pruned_backups
            when: 'has(steps.prune_backups.output) && size(steps.prune_backups.output.removed_runs) > 0'
            record:
              note: >-
                Warning: the backup disk of ${m} was short of space. Older backups removed:
                ${size(steps.prune_backups.output.removed_runs)}.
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
          # `quorate backups` cannot read a volume, and shows this list instead.
          - name: list_backups
            when: 'cluster.etcd.layout == "statefulset"'
            on_error: continue
            etcd.list_backups: {member: "${m}"}
          - name: kept_at
            record:
              note: >-
                The backup of ${m} is ${steps.keep.output.path} on its
                ${cluster.etcd.layout == "statefulset" ? "volume" : "host"}
                (revision ${steps.snapshot.output.revision}, ${format_bytes(steps.keep.output.backup_bytes)}).
          - name: pruned_for_repairs
            when: 'has(steps.keep.output.removed_for_space) && steps.keep.output.removed_for_space > 0'
            record:
              note: >-
                Warning: the backup disk of ${m} was short of space for a repair. Older backups removed:
                ${steps.keep.output.removed_for_space}.
    # Without access to the data, one voter's snapshot is streamed to the server. Followers go first, to spare the leader.
    # If no member has ever answered at its own URL, a load balancer in `etcd.endpoints` may still lead to one.
    - name: to_server
      let:
        followers_first: 'etcd.following.filter(m, !(m in etcd.leaders)) + etcd.following.filter(m, m in etcd.leaders)'
        candidates: 'followers_first.filter(m, agrees[m]).filter(m, has_original_data[m])'
      on_error: continue
      foreach:
        in: 'only_uploads || can_read_data ? [] : only_load_balancer ? etcd.members.filter(m, true) : candidates'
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
          - name: pruned_on_server
            when: 'steps.save.output.removed_for_space > 0'
            record:
              note: >-
                Warning: the server's backup disk was short of space. Older backups removed:
                ${steps.save.output.removed_for_space}.
    - name: any
      let:
        host_failures: 'steps.each.failed.map(m, m + ": " + steps.each.why[m])'
        server_failures: 'steps.to_server.failed.map(m, m + ": " + steps.to_server.why[m])'
        none_was_tried: 'size(steps.each.failed) + size(steps.to_server.failed) == 0'
      expect:
        that: 'only_uploads || size(steps.each.output) + size(steps.to_server.output) > 0'
        message: >-
          No backup was made. ${none_was_tried ? "No voter follows a leader, has the majority's data and has a reachable
          host." : (host_failures + server_failures).join(" | ")}
    - name: missing
      when: 'size(steps.each.failed) > 0'
      record:
        note: 'Some members were not backed up. ${steps.each.failed.map(m, m + ": " + steps.each.why[m]).join(" | ")}'

    # One copy in the bucket is enough. A member that lags behind another is not used.
    - name: to_bucket
      let:
        kept: 'steps.each.output'
        has_bucket: 'has(cluster.etcd.bucket)'
        is_newest[m]: 'kept.all(v, kept[v].snapshot.revision <= kept[m].snapshot.revision)'
      on_error: continue
      foreach:
        in: >-
          only_uploads ? run.pending_upload.members
          : kept.filter(m, has_bucket && is_newest[m]) + steps.to_server.output.filter(m, has_bucket)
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
            etcd.upload_backup: {member: "${m}", backup: "${only_uploads ? run.pending_upload.backup : run.id}"}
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

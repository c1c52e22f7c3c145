    # After a clean stop, the database with the highest applied index has every acknowledged write. The engine checks
    # that with `state-kept`. Reading the WAL fails for a member without data.
    - name: final_logs
      on_error: continue
      foreach:
        in: 'stopped'
        as: m
        mode: {parallel: 9}
        do:
          - name: final_log
            etcd.log: {member: "${m}"}
    - name: keep
      let:
        read: 'steps.final_logs.output'
        voters_read: 'read.filter(r, r in [chosen.member] + chosen.others && has(read[r].final_log.applied))'
        is_most_complete[m]: 'voters_read.all(v, read[v].final_log.applied <= read[m].final_log.applied)'
      on_error: continue
      foreach:
        in: 'voters_read.filter(m, is_most_complete[m])'
        as: m
        until: 'size(steps.keep.output) > 0'
        do:
          - name: keep_state
            etcd.keep_state: {member: "${m}"}

          # A pod's volume can be read only while a run has it open.
          - name: list_backups
            when: '!("host_access" in cluster.etcd.capabilities)'
            on_error: continue
            etcd.list_backups: {member: "${m}"}
          - name: kept_at
            record:
              note: >-
                The replaced state is the backup ${run.id}, at revision ${steps.keep_state.output.revision}. ${m} has it
                as ${steps.keep_state.output.path}.
    - name: is_kept
      expect:
        that: 'size(steps.keep.output) > 0'
        message: >-
          The cluster's state could not be kept. ${(steps.final_logs.failed.map(m, m + ": " + steps.final_logs.why[m])
          + steps.keep.failed.map(m, m + ": " + steps.keep.why[m])).join(" | ")}

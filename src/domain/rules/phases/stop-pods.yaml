title: Scale the StatefulSet to zero and keep its state
after: [find-pod-backup]
needs_approval: true
steps:
    # Operators may have changed the cluster while the approval was pending.
    - name: can_still_stop
      require: planned-stop
    - name: all_volumes
      let:
        by_ordinal: 'steps.fit.output.outward'
      foreach:
        in: 'by_ordinal.map(turn, by_ordinal[turn])'
        as: m
        mode: {parallel: 5}
        do:
          - name: volume
            statefulset.open: {member: "${m}"}

    # Keep other controllers from changing the StatefulSet. If pods are missing when the run ends, quorate keeps control
    # of it and GitOps stays paused.
    - name: hold
      statefulset.hold: {}
      finally:
        - statefulset.release: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - kubernetes.resume_gitops: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
    - name: gitops
      kubernetes.pause_gitops: {kind: statefulset, namespace: "${set.namespace}", name: "${set.name}"}

    # The lowest ordinal stops first, so a rollback starts it last. With `OrderedReady`, no pod is created while one with
    # a lower ordinal is not ready, and none is ready without a quorum.
    - name: stops
      foreach:
        in: 'by_ordinal.map(turn, turn)'
        as: turn
        do:
          - name: fence_stop
            statefulset.stop: {member: "${by_ordinal[turn]}"}
            undo: [{statefulset.start: {member: "${by_ordinal[turn]}", state: down}}]

    # After a clean stop, the database with the highest applied index has every acknowledged write. The engine checks
    # that with `state-kept`. Reading the WAL fails for a member without data.
    - name: final_logs
      on_error: continue
      foreach:
        in: 'steps.all_volumes.output.filter(m, steps.all_volumes.output[m].volume.there)'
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
          - name: list_backups
            on_error: continue
            etcd.list_backups: {member: "${m}"}
          - name: kept_at
            record:
              note: >-
                The replaced state is the backup ${run.id}, at revision ${steps.keep_state.output.revision}. It is
                ${steps.keep_state.output.path} on the volume of ${m}.
    - name: is_kept
      expect:
        that: 'size(steps.keep.output) > 0'
        message: >-
          The cluster's state could not be kept. ${(steps.final_logs.failed.map(m, m + ": " + steps.final_logs.why[m])
          + steps.keep.failed.map(m, m + ": " + steps.keep.why[m])).join(" | ")}

    # The restored member's own data is moved once the restore has succeeded.
    - name: fence
      foreach:
        in: 'steps.all_volumes.output.filter(m, m != chosen.member && steps.all_volumes.output[m].volume.there)'
        as: m
        do:
          - name: fence_data
            etcd.data_out: {member: "${m}", to: old}
            undo:
              - statefulset.open: {member: "${m}"}
              - etcd.data_in: {member: "${m}", from: old}

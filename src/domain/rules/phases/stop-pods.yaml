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
        stopped: 'steps.all_volumes.output.filter(m, steps.all_volumes.output[m].volume.there)'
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

    - use: keep-state

    # The restored member's own data is moved once the restore has succeeded.
    - name: fence
      foreach:
        in: 'stopped.filter(m, m != chosen.member)'
        as: m
        do:
          - name: fence_data
            etcd.data_out: {member: "${m}", to: old}
            undo:
              - statefulset.open: {member: "${m}"}
              - etcd.data_in: {member: "${m}", from: old}

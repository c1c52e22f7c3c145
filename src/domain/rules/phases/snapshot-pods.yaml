title: Snapshot the surviving pods
after: [inspect-pods]
steps:
    # Snapshot each survivor. One that cannot be read is reported and left out.
    - name: save
      on_error: continue
      foreach:
        in: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
        as: m
        do:
          # `logs-unchanged` compares against this position.
          - name: log
            etcd.log: {member: "${m}"}
          # A member that was restarted without a quorum writes nothing, so it is copied while it runs.
          - name: quiet_copy
            when: '!etcd.members[m].serving'
            etcd.data_copy: {member: "${m}", to: scratch}
            timeout: 10m
            retry: {attempts: 3, delay: 2s}
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          # Retried, because a pod without data may be up for a moment.
          - name: scratch
            when: 'has(steps.quiet_copy.output)'
            etcd.scratch_start: {member: "${m}"}
            retry: {attempts: 5, delay: 2s, on: [refused_by_guard]}
          - name: snapshot
            etcd.snapshot: {member: "${m}", of: "${has(steps.quiet_copy.output) ? 'scratch' : 'member'}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable]}
    - name: all_read
      require: data-accounted-for

title: Add the pod back
after: [clear-pod]
steps:
    # A failed join is cleaned up, and `joined` reports it.
    - name: join
      on_error: continue
      foreach:
        in: '[params.member]'
        as: m
        do:
          - name: led
            wait:
              until: 'size(etcd.leaders) > 0'
              timeout: 10m
              poll: 1s
              message: "No member became leader. Check the logs of the other pods."
          - name: again
            call:
              playbook: etcd-join-pod
              with: {member: "${m}", source: "${etcd.leaders[0]}", max_lag: "${params.max_lag}"}
    - name: joined
      expect:
        that: 'size(steps.join.failed) == 0'
        message: >-
          ${params.member} did not join, so the cluster is running without it. Fix the cause, then resume the run.
          Cause: ${steps.join.why[params.member]}

    # A new voter can be unresponsive for 7 seconds.
    - name: compare
      etcd.compare: {members: "${etcd.voters}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}
    - name: same
      require: members-agree

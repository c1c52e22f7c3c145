title: Stop the pod and remove its member
after: [check-pod]
before: [clear-pod]
needs_approval: true
steps:
    - name: others_now
      expect:
        that: 'etcd.has_quorum && etcd.voters.all(v, v == params.member || v in etcd.following)'
        message: "A voter other than ${params.member} no longer follows the leader. Nothing was changed."
    - name: set_now
      statefulset.look: {member: "${params.member}"}

    # The ID is read now, so that a resumed run cannot remove a member that an operator has added since.
    - name: listed
      foreach:
        in: 'has(etcd.members[params.member].started) ? [etcd.members[params.member].id] : []'
        as: id
        do:
          - name: old_id
            record: {note: "${params.member} had the member ID ${id}, and gets a new one."}

    # The hold restarts no pod. It outlasts a run that leaves the member out, because the original template could start
    # the empty pod as a cluster of its own. The run that adds the member back releases it.
    - name: hold
      statefulset.hold: {member: "${params.member}"}
      undo:
        - statefulset.release: {}
          when: '!set.held'
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - kubernetes.resume_gitops: {}
          when: '!set.held'
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
      finally:
        - statefulset.release: {}
          when: 'params.member in etcd.voters'
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - kubernetes.resume_gitops: {}
          when: 'params.member in etcd.voters'
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
    - name: gitops
      kubernetes.pause_gitops: {kind: statefulset, namespace: "${set.namespace}", name: "${set.name}"}

    # The point of no return. If the step is interrupted, the finalizer lets the other pods start again.
    - name: stop
      irreversible: true
      statefulset.stop: {member: "${params.member}"}
      finally: [{statefulset.reset_args: {}}]
    - name: retire
      foreach:
        in: 'steps.listed.output.map(id, id)'
        as: id
        do:
          # After a missed probe, `etcd.voters` is unknown, so the step waits for another probe instead of being skipped.
          - name: remove
            when: >-
              (params.member in etcd.voters || has(etcd.members[params.member].started))
              && etcd.members[params.member].id == id
            etcd.member_remove: {id: "${id}"}
            retry: {attempts: 20, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout]}

title: Add the pod as a learner
before: [promote-learner-pod]
steps:
    - name: outside
      require: single-cluster
    - name: no_voter
      require: {check: not-a-voter, member: "${params.member}"}

    # Fails unless this run has taken control of the StatefulSet.
    - name: own
      statefulset.reset_args: {}
    - name: add
      etcd.member_add_learner: {member: "${params.member}", peers: "${params.peers}"}
      retry: {attempts: 40, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout, conflict]}
      finally:
        - etcd.member_remove: {id: "${has(self.output) ? self.output.id : etcd.members[params.member].id}"}
          when: 'etcd.members[params.member].learner'
    - name: args
      statefulset.set_args: {initial_cluster: "${steps.add.output.initial_cluster}"}
      finally: [{statefulset.reset_args: {}}]

    # After a failure its data is moved aside, because the next attempt gives it another ID.
    - name: start_learner
      statefulset.start: {member: "${params.member}"}
      finally:
        - statefulset.stop: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
          timeout: 2m
        - statefulset.open: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
        - etcd.data_out: {member: "${params.member}", to: failed}
          when: '!(params.member in etcd.voters)'
    - name: caught_up
      let:
        joiner: 'etcd.members[params.member]'
        source: 'etcd.members[params.source]'
        has_caught_up: 'joiner.revision + params.max_lag >= source.revision'
        source_is_down: 'has(source.alive) && !source.alive'
      wait:
        until: 'has_caught_up || source_is_down'
        timeout: 15m
        poll: 500ms
        message: "${params.member} did not catch up. Check the pod ${params.member} and its log."

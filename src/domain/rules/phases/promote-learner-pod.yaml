title: Promote the pod
after: [add-learner-pod]
steps:
    # The pod template is shared, so it has the join flags only briefly. The pod is replaced while it is still a
    # learner, so that no later rollout costs the quorum.
    - name: joins_no_more
      statefulset.reset_args: {}
    - name: own_pod
      statefulset.renew: {member: "${params.member}"}

    # etcd would also promote a learner that is down.
    - name: serves_again
      let:
        joiner: 'etcd.members[params.member]'
        source: 'etcd.members[params.source]'
        source_is_down: 'has(source.alive) && !source.alive'
      wait:
        until: '(joiner.serving && joiner.alive) || source_is_down'
        timeout: 5m
        poll: 500ms
        message: "${params.member} did not serve again after its pod was replaced. Check the pod ${params.member} and its log."

    # An ordered StatefulSet creates no pod after one that is not ready, and the learner is not ready without its
    # source. If the source's pod was deleted, the learner keeps the cluster down.
    - name: stays_down
      let:
        has_caught_up: 'joiner.revision + params.max_lag >= source.revision'
      when: 'has(etcd.members[params.source].alive) && !etcd.members[params.source].alive'
      wait:
        until: '(joiner.serving && has_caught_up) || source_is_down'
        for: 30s
        timeout: 15m
        poll: 1s
        message: "${params.member} did not catch up. Check the pod ${params.member} and its log."

    # Stops the learner in that case. Without a quorum, this is the last point at which it is known not to be a voter.
    - name: make_way
      let:
        is_voter: 'has(etcd.voters) && params.member in etcd.voters'
      when: 'source_is_down && !is_voter'
      statefulset.open: {member: "${params.member}"}
      finally: [{statefulset.stop: {member: "${params.member}"}}]
    - name: source_lives
      expect:
        that: '!has(steps.make_way.output)'
        message: >-
          ${params.source}, which was replicating to ${params.member}, has been down for 30s. quorate is stopping
          ${params.member}. Check that the pod ${params.source} comes back, then resume the run.
    - name: promote
      etcd.member_promote: {id: "${steps.add.output.id}"}
      retry: {attempts: 60, delay: 500ms, on: [not_in_sync, timeout, unavailable]}
    # If the pod is lost now, this waits for a member list, which needs a quorum and therefore that pod.
    - name: settled
      wait:
        until: 'params.member in etcd.voters && etcd.members[params.member].alive'
        timeout: 60s
        poll: 500ms
        message: "${params.member} was promoted but is not a live voter. Check the pod ${params.member} and its log."

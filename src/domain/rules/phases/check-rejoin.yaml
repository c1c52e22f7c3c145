title: Check the member and its host
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]

    # With the verdict `single`, the voter must be the leader. Otherwise more members may have joined since the member
    # list was read.
    - name: fit
      let:
        joiner: 'etcd.members[params.member]'
        cluster_works: 'etcd.verdict in ["healthy", "degraded"] || (etcd.verdict == "single" && size(etcd.leaders) > 0)'
        has_never_voted: '!(params.member in etcd.voters) || !joiner.started'
        is_running_member: 'has(joiner.started) && has(joiner.alive) && joiner.alive'
        host_answers: 'hosts[hosts.of_member(params.member)].reachable'
      expect:
        that: 'cluster_works && has_never_voted && !is_running_member && host_answers'
        message: >-
          ${params.member} is already in the cluster or joining it, its host is unreachable, or the cluster has no
          quorum. Nothing was changed.

    # The host may have been reused without its inventory entry being removed.
    - name: free
      expect:
        that: '!has(etcd.members[params.member].taken)'
        message: >-
          The address of ${params.member} is in use: ${etcd.members[params.member].taken}. Nothing was changed. Find out
          who owns that etcd, then either stop it so that ${params.member} can join, or remove ${params.member} from
          `etcd.members`.
    - name: others
      expect:
        that: 'etcd.voters.all(v, v == params.member || v in etcd.alive)'
        message: >-
          A voter is down, and etcd accepts no new member until every voter is up. Nothing was changed. Bring that voter
          back so that ${params.member} can join.
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}"}}

    # This fails while an old cluster has a leader too, because it is unclear which one is meant.
    - name: database
      etcd.space: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
      on_error: continue
    - name: its_room_enough
      require: {check: enough-space, member: "${params.member}", database: "${has(steps.database.output) ? steps.database.output.bytes : 0}"}

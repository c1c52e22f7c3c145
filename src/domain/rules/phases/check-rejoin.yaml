title: Check the member and its host
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]

    # A sole voter that does not lead may have been joined by others since it was last read.
    - name: fit
      expect:
        that: >-
          (etcd.verdict in ["healthy", "degraded"]
            || (etcd.verdict == "single" && etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)))
          && (!(params.member in etcd.voters) || !etcd.members[params.member].started)
          && !(has(etcd.members[params.member].started)
            && has(etcd.members[params.member].alive) && etcd.members[params.member].alive)
          && hosts[hosts.of_member(params.member)].reachable
        message: "${params.member} takes part in the cluster or is about to, or its host does not answer, or the cluster has no quorum. Nothing was changed."

    # The host may have been reused without its inventory entry being removed.
    - name: free
      expect:
        that: '!has(etcd.members[params.member].taken)'
        message: >-
          Where ${params.member} is to run, ${etcd.members[params.member].taken}. Nothing was changed. Ask whose it is.
          If it is to stay, take ${params.member} out of `etcd.members`; else stop it, then ${params.member} joins.
    - name: others
      expect:
        that: 'etcd.voters.all(v, v == params.member || (has(etcd.members[v].alive) && etcd.members[v].alive))'
        message: "Until all voters are there etcd takes no new member. Nothing was changed. Bring back who is down, then ${params.member} joins."
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}"}}

    # This fails while an old cluster has a leader too, because it is unclear which one is meant.
    - name: database
      etcd.space: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
      on_error: continue
    - name: its_room_enough
      require: {check: enough-space, member: "${params.member}", database: "${has(steps.database.output) ? steps.database.output.bytes : 0}"}

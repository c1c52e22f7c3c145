title: Check the new host and take a snapshot
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: fit
      expect:
        that: >-
          etcd.verdict == "degraded" && params.old in etcd.voters
          && params.also.all(v, v in etcd.voters && v != params.old)
        message: "What is to be taken out is not a voter of a cluster that goes on without it. Nothing was changed."
    - name: fit_new
      expect:
        that: >-
          has(hosts[hosts.of_member(params.member)].reachable) && hosts[hosts.of_member(params.member)].reachable
          && !has(etcd.members[params.member].started)
        message: "${params.member} is not a member of the inventory whose host answers, or the cluster has it already. Nothing was changed."
    - name: free
      expect:
        that: '!etcd.members[params.member].serving && !has(etcd.members[params.member].taken)'
        message: "Where ${params.member} is to run, an etcd of another cluster serves, or one that does not let quorate in. Nothing was changed. Ask whose it is; once it is stopped, ${params.member} joins."
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}", new: true}}

    # etcd accepts no new member while another voter is down, so the removal would only reduce the cluster.
    - name: others
      expect:
        that: >-
          etcd.voters.all(v, v == params.old || v in params.also
            || (has(etcd.members[v].alive) && etcd.members[v].alive))
        message: >-
          Another voter is down, too, and until all are there etcd takes no new member. Nothing was changed. Bring that
          one back first; if it is lost for good as well, say so by `quorate attest`: then all of them are taken out.
    - name: led
      wait:
        until: 'etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)'
        timeout: 1m
        poll: 1s
        message: "No member became leader. Check the logs of the members and the network between them."

    # Snapshot the leader, and check that the new member can hold the database.
    - name: leader
      foreach:
        in: 'etcd.voters.filter(v, has(etcd.members[v].leader) && etcd.members[v].leader)'
        as: m
        do:
          - name: save
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable, moved]}
          - name: its_room_enough
            require: {check: enough-space, member: "${params.member}", database: "${steps.save.output.bytes}"}

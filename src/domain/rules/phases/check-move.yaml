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
        message: >-
          `old` and `also` must name different voters of a degraded cluster that still has quorum. Nothing was changed.
    - name: fit_new
      let:
        new_host: 'hosts[hosts.of_member(params.member)]'
        is_listed: 'has(etcd.members[params.member].started)'
      expect:
        that: 'has(new_host.reachable) && new_host.reachable && !is_listed'
        message: >-
          ${params.member} is not in the inventory, is on an unreachable host, or is already in the cluster. Nothing was
          changed.
    - name: free
      expect:
        that: '!etcd.members[params.member].serving && !has(etcd.members[params.member].taken)'
        message: >-
          The address of ${params.member} is in use by an etcd that belongs to another cluster or rejects quorate's
          requests. Nothing was changed. Find out who owns that etcd: ${params.member} can join once it is stopped.
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}", new: true}}

    # etcd accepts no new member while another voter is down, so the removal would only reduce the cluster.
    - name: others
      expect:
        that: 'etcd.voters.all(v, v == params.old || v in params.also || v in etcd.alive)'
        message: >-
          Another voter is down too, and etcd accepts no new member until every voter is up. Nothing was changed. Bring
          that voter back first or, if it is permanently lost, attest it so that it is removed too:
          `quorate attest ${cluster.name} MEMBER --gone --reason '…'`.
    - name: led
      wait:
        until: 'size(etcd.leaders) > 0'
        timeout: 1m
        poll: 1s
        message: "No member became leader. Check the logs of the members and the network between them."

    # Snapshot the leader, and check that the new member can hold the database.
    - name: leader
      foreach:
        in: 'etcd.leaders'
        as: m
        do:
          - name: save
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable, moved]}
          - name: its_room_enough
            require: {check: enough-space, member: "${params.member}", database: "${steps.save.output.bytes}"}

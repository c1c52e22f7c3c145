title: Check the replacement and take a snapshot
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: fit
      expect:
        that: >-
          etcd.verdict == "degraded" && params.member in etcd.voters
          && hosts[hosts.of_member(params.member)].reachable
        message: >-
          ${params.member} is not a voter of a degraded cluster that still has quorum, or its host is unreachable.
          Nothing was changed.
    - name: fit_also
      expect:
        that: 'params.also.all(v, v != params.member && v in etcd.voters)'
        message: "`also` must name only other voters of this cluster. Nothing was changed."
    - name: units
      let:
        outgoing: '[params.member] + params.also'
      foreach:
        in: 'outgoing .filter(m, has(hosts[hosts.of_member(m)].reachable) && hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          - name: place
            call: {playbook: etcd-check-place, with: {member: "${m}"}}

    # etcd accepts no new member while another voter is down, so the removal would only reduce the cluster.
    - name: others
      expect:
        that: 'etcd.voters.all(v, v == params.member || v in params.also || v in etcd.alive)'
        message: >-
          Another voter is down too, and etcd accepts no new member until every voter is up. Nothing was changed. Bring
          that voter back first or, if it is permanently lost, attest it so that it is replaced too:
          `quorate attest ${cluster.name} MEMBER --gone --reason '…'`.
    - name: led
      wait:
        until: 'size(etcd.leaders) > 0'
        timeout: 1m
        poll: 1s
        message: "No member became leader. Check the logs of the members and the network between them."

    # Snapshot the leader, and check that each new member can hold the database.
    - name: leader
      foreach:
        in: 'etcd.leaders'
        as: m
        do:
          - name: save
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable, moved]}
          - name: joining
            foreach:
              in: '([params.member] + params.also).filter(j, j in steps.units.output)'
              as: j
              do:
                - name: its_room_enough
                  require: {check: enough-space, member: "${j}", database: "${steps.save.output.bytes}"}

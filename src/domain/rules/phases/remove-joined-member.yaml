title: Remove the etcd member
after: [check-failed-join]
before: [clean-up-node]
needs_approval: true
steps:
    - name: again
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}

    # This includes the probe, so that the probe is repeated after an interruption.
    - name: still_failed
      expect:
        that: '!steps.again.output.ready && !(has(nodes[params.node].ready) && nodes[params.node].ready)'
        message: "${params.node} has become ready. Nothing was changed."
    - name: still_no_other
      let:
        node_is_gone_or_ours: '!steps.again.output.there || steps.again.output.on_host'
        host_has_other_node: 'nodes.exists(n, n != params.node && has(nodes[n].host) && nodes[n].host == params.host)'
      expect:
        that: 'node_is_gone_or_ours && !host_has_other_node'
        message: >-
          ${params.host} is now another node of this cluster, or ${params.node} is now on another host. Nothing was
          changed.

    # The point of no return.
    - name: claim
      irreversible: true
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]

    # Without a quorum there is no member list, and the member would seem to be gone.
    - name: still_quorum
      when: 'size(steps.member.output) > 0'
      expect:
        that: 'etcd.has_quorum'
        message: >-
          etcd has lost quorum, so no member was removed and the host is unchanged. Resume the run when quorum is back.

    # A member that cannot be removed may still need its kubelet, its pod and its certificates.
    - name: out
      foreach:
        in: 'steps.member.output.filter(m, has(etcd.members[m].started))'
        as: m
        do:
          - name: still_broken
            timeout: 2m
            expect:
              that: 'api.verdict in ["up", "degraded"] && !(has(nodes[params.node].ready) && nodes[params.node].ready)'
              message: >-
                ${m} was not removed, because ${params.node} has become ready or no API server is available to check.
                Abandon this run, or resume it when an API server is available.
          # Remove a voter before stopping it, because the removal may need its vote.
          - name: voter_out
            when: 'm in etcd.voters'
            etcd.member_remove: {id: "${etcd.members[m].id}"}
            retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout]}
          # If a voter of this name appears from here on, an operator has added it back.
          - name: still_out
            require: {check: not-a-voter, member: "${m}"}
          - name: hold
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            host.service.mask: {member: "${m}"}
          - name: stop
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            host.service.stop: {member: "${m}"}
            timeout: 90s
          - name: learner_out
            when: '!has(steps.voter_out.output) && !(m in etcd.voters)'
            etcd.member_remove: {id: "${etcd.members[m].id}"}
            retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout]}
          - name: data
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            etcd.data_out: {member: "${m}", to: failed}

title: Join the host
after: [check-join]
needs_approval: true
steps:
    - name: kubelet_now
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest_now
      let:
        node_exists: 'params.node in nodes'
        host_has_node: 'nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host)'
      expect:
        that: '!steps.kubelet_now.output.running && !node_exists && !host_has_node'
        message: >-
          A kubelet was started on ${params.host}, or ${params.node} was registered, outside this run. quorate leaves it
          as it is.
    - name: held
      foreach:
        in: 'steps.member.output.map(m, m)'
        as: m
        do:
          # An operator may have added it since the approval.
          - name: not_in
            expect:
              that: '!(m in etcd.voters) && !etcd.members[m].learner'
              message: "${m} was added to the cluster outside this run. quorate leaves it as it is."
          - name: hold
            when: '!(m in etcd.voters) && !etcd.members[m].learner'
            host.service.mask: {member: "${m}"}
            undo:
              - host.service.mask: {member: "${m}"}
                when: '!(has(etcd.voters) && m in etcd.voters)'
              - host.service.unmask: {member: "${m}"}
                when: 'has(etcd.voters) && m in etcd.voters'
          - name: still_not_in
            expect:
              that: '!(m in etcd.voters) && !etcd.members[m].learner'
              message: "${m} was added to the cluster outside this run. quorate leaves it as it is."
          # Takes a static pod's manifest out of use.
          - name: no_pod
            when: '!(m in etcd.voters) && !etcd.members[m].learner'
            host.service.stop: {member: "${m}"}
            undo:
              - host.service.mask: {member: "${m}"}
                when: '!(has(etcd.voters) && m in etcd.voters)'
          - name: stays_held
            record:
              note: >-
                If this run is rolled back, ${m} stays masked, and any data that it received is kept in
                .quorate/${run.id}/failed.

    # The kubelet starts a static pod, so it comes first. A rollback leaves it running for a remaining voter, and
    # otherwise deletes the node under whichever name it registered.
    - name: kubelet_first
      when: 'cluster.etcd.layout == "static_pods"'
      host.service.restart: {host: "${params.host}", service: kubelet}
      retry: {attempts: 5, delay: 5s, on: [tool, timeout, unavailable]}
      undo:
        - host.service.halt: {host: "${params.host}", service: kubelet}
          when: '!(has(etcd.voters) && steps.member.output.exists(m, m in etcd.voters))'
        - kubernetes.forget_node:
            host: "${params.host}"
            name: "${((has(nodes) ? nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host) : []) + [params.node])[0]}"
            only: new
          when: '!(has(etcd.voters) && steps.member.output.exists(m, m in etcd.voters))'
          retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}
    - name: join
      foreach:
        in: 'steps.member.output.map(m, m)'
        as: m
        do:
          # Its rollback removes only the member that it added.
          - name: voter
            call:
              playbook: etcd-join-member
              with:
                on_trial: true
                member: "${m}"
                source: "${etcd.leaders[0]}"
                max_lag: "${params.max_lag}"
    - name: kubelet_still
      when: 'cluster.etcd.layout != "static_pods"'
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest_still
      when: 'cluster.etcd.layout != "static_pods"'
      expect:
        that: '!steps.kubelet_still.output.running && !node_exists && !host_has_node'
        message: >-
          A kubelet was started on ${params.host}, or ${params.node} was registered, outside this run. quorate leaves it
          as it is.
    - name: kubelet_last
      when: 'cluster.etcd.layout != "static_pods"'
      host.service.restart: {host: "${params.host}", service: kubelet}
      retry: {attempts: 5, delay: 5s, on: [tool, timeout, unavailable]}
      undo:
        - host.service.halt: {host: "${params.host}", service: kubelet}
        - kubernetes.forget_node:
            host: "${params.host}"
            name: "${((has(nodes) ? nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host) : []) + [params.node])[0]}"
            only: new
          retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}

    # Without a quorum no node can register, so a lost quorum ends the wait.
    - name: registered
      wait:
        until: >-
          params.node in nodes || nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host) || etcd.verdict == "lost"
        for: 3s
        timeout: 5m
        poll: 1s
        message: "The kubelet on ${params.host} did not register a node. Check its log."
    - name: named
      when: '!(has(etcd.verdict) && etcd.verdict == "lost")'
      expect:
        that: 'params.node in nodes'
        message: >-
          The kubelet on ${params.host} registered its node as
          ${nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host).join(", ")}, not ${params.node}.
    - name: ready
      wait:
        until: 'nodes[params.node].ready || etcd.verdict == "lost"'
        for: 3s
        timeout: 5m
        poll: 1s
        message: "${params.node} did not become ready. Check the log of its kubelet."
    - name: quorum_stays
      expect:
        that: 'etcd.verdict != "lost" && nodes[params.node].ready'
        message: >-
          etcd lost quorum during the join, or ${params.node} did not stay ready. If a member is down, start it: the
          rollback needs a quorum.

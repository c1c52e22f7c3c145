title: Check the host
before: [join-node]
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: found
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}
    - name: new
      expect:
        that: '!steps.found.output.there'
        message: >-
          Node ${params.node} already exists. Nothing was changed. If its join failed, clean up with the playbook
          node-join-revert.
    - name: no_other
      expect:
        that: '!nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host)'
        message: "${params.host} is already a node of this cluster under another name. Nothing was changed."
    - name: kubelet
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest
      expect:
        that: '!steps.kubelet.output.running'
        message: "A kubelet is already running on ${params.host}, perhaps as another node. Nothing was changed."
    - name: member
      foreach:
        in: 'etcd.members.filter(m, etcd.members[m].host == params.host && !(m in etcd.voters))'
        as: m
        do:
          - name: room_for_it
            let:
              is_healthy: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
              has_learner: 'etcd.members.exists(v, has(etcd.members[v].started) && !(v in etcd.voters))'
            expect:
              that: 'is_healthy && !has_learner'
              message: >-
                The cluster is unhealthy or another member is joining, and etcd adds one member at a time. Nothing was
                changed.
          - name: unit
            host.service.look: {member: "${m}"}
          # A static pod counts as running while its manifest is in place, but has no process without a kubelet.
          - name: blank
            let:
              service: 'steps.unit.output'
              is_stopped: 'cluster.etcd.layout == "static_pods" ? !has(service.pid) : !service.running'
              has_blank_disk: 'service.data != "present" && !has(service.unwritable)'
              not_masked_by_operator: '!has(service.masked) || !service.masked || has(service.left_by)'
            expect:
              that: 'is_stopped && has_blank_disk && !has(etcd.members[m].taken) && not_masked_by_operator'
              message: >-
                ${m} is running, has data, cannot write to its data directory, or was masked by an operator. Nothing was
                changed. The playbook etcd-rejoin-member moves old data aside.
          - name: joinable
            expect:
              that: '!has(steps.unit.output.unjoinable)'
              message: "${m} cannot join: ${steps.unit.output.unjoinable}. Nothing was changed."
          - name: database
            etcd.space: {}
            retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
          - name: its_room_enough
            require: {check: enough-space, member: "${m}", database: "${steps.database.output.bytes}"}

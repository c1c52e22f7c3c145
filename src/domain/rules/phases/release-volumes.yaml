title: Release the volumes of stuck pods
after: [drain-node]
before: [replace-machine]
steps:
    # The operator may have powered off the wrong machine. Any answer counts: from the host, even a refusal, from an
    # etcd member or from an API server.
    - name: is_off
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off)'
      expect:
        that: >-
          !has(nodes[params.node].host) || !(hosts[nodes[params.node].host].reachable
            || etcd.members.exists(m, etcd.members[m].host == nodes[params.node].host && etcd.members[m].serving)
            || (has(api.servers) && api.servers.exists(s, s.host == nodes[params.node].host && has(s.ready) && s.ready)))
        message: "The machine of ${params.node} still responds, so it is not off. No volume was detached."
    - name: out_of_service
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off)'
      kubernetes.taint:
        node: "${params.node}"
        uid: "${steps.cordon.output.uid}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
        off: "${params.off}"
      undo:
        - kubernetes.untaint:
            node: "${params.node}"
            key: node.kubernetes.io/out-of-service
            value: nodeshutdown
            effect: NoExecute

title: Release the volumes of stuck pods
after: [drain-node]
before: [replace-machine]
steps:
    # The operator may have powered off the wrong machine. Any answer counts: from the host, even a refusal, from an
    # etcd member or from an API server.
    - name: is_off
      let:
        machine: 'nodes[params.node].host'
        runs_etcd: 'etcd.members.exists(m, etcd.members[m].host == machine && etcd.members[m].serving)'
        runs_api_server: 'has(api.servers) && api.servers.exists(s, s.host == machine && has(s.ready) && s.ready)'
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off)'
      expect:
        that: '!has(machine) || !(hosts[machine].reachable || runs_etcd || runs_api_server)'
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

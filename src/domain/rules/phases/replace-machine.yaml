title: Replace the machine
after: [release-volumes]
steps:
    # The node may have recovered during the drain.
    - name: still
      require: {check: node-still-down, node: "${params.node}"}

    # The `hook` URL may restart the same machine. Remove the taint first, or its volumes would be detached while in
    # use.
    - name: volumes_gone
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off) && has(params.hook)'
      wait:
        until: '!nodes[params.node].ready'
        for: 2m
        timeout: 5m
        poll: 5s
        message: "${params.node} did not stay down. Check whether its machine is really off."
    - name: in_service
      when: 'size(steps.drain.output.stuck) > 0 && has(params.off) && has(params.hook)'
      kubernetes.untaint:
        node: "${params.node}"
        key: node.kubernetes.io/out-of-service
        value: nodeshutdown
        effect: NoExecute
    - name: replace
      when: 'has(params.hook)'
      http.request:
        method: POST
        url: "${params.hook}"
        query: {cluster: "${cluster.name}", node: "${params.node}", uid: "${steps.cordon.output.uid}"}
        headers_from: {authorization: "${params.token_file}"}
        changes: service
      timeout: 2m

    # The point of no return.
    - name: delete
      irreversible: true
      when: '!has(params.hook)'
      kubernetes.delete: {what: machine, node: "${params.node}", uid: "${steps.cordon.output.uid}"}

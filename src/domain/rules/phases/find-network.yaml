title: Find the pod network's DaemonSets
before: [restart-network]
steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet says that its node is not ready. Nothing was restarted.
    - name: network
      kubernetes.network: {also: "${params.also}"}
    - name: known
      expect:
        that: 'size(steps.network.output.names) > 0'
        message: No daemon set of a known network is there. Name yours in `also`. Nothing was restarted.

title: Find the pod network's DaemonSets
before: [restart-network]
steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet reports that its node is not ready. Nothing was restarted.
    - name: network
      kubernetes.network: {also: "${params.also}"}
    - name: known
      expect:
        that: 'size(steps.network.output.names) > 0'
        message: >-
          No DaemonSet of a known network plugin was found. Nothing was restarted. Name your plugin's DaemonSet in
          `also`.

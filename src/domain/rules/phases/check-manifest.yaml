title: Compare the manifest with the cluster
before: [apply-manifest]
steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet says that its node is not ready. Nothing was applied.
    - name: tried
      kubernetes.diff: {file: "${params.file}", sha256: "${params.sha256}", conflicts: "${params.conflicts}"}
    - name: differs
      expect:
        that: 'steps.tried.output.diff != ""'
        message: >-
          Every field of the manifest already has that value, so nothing was applied. Fields that somebody added, such as a node
          selector, are neither compared nor taken away: `kubectl get --show-managed-fields -o yaml` shows them.
    - name: one_at_a_time
      expect:
        that: 'size(steps.tried.output.namespaces) <= 1'
        message: Several daemon sets that are there would be rolled out at once. Give each a file. Nothing was applied.

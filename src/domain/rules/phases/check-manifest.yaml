title: Compare the manifest with the cluster
before: [apply-manifest]
steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet reports that its node is not ready. Nothing was applied.
    - name: tried
      kubernetes.diff: {file: "${params.file}", sha256: "${params.sha256}", conflicts: "${params.conflicts}"}
    - name: differs
      expect:
        that: 'steps.tried.output.diff != ""'
        message: >-
          The cluster already matches every field of the manifest, so nothing was applied. Fields that were added later,
          such as a node selector, are not compared or removed. List them with
          `kubectl get --show-managed-fields -o yaml`.
    - name: one_at_a_time
      expect:
        that: 'size(steps.tried.output.namespaces) <= 1'
        message: >-
          The manifest would roll out several existing DaemonSets at once. Nothing was applied. Put each DaemonSet in
          its own file.

# The API server and node alerts that quorate responds to. Names and expressions follow the Kubernetes mixin.
#
# They fire sooner than the mixin's 15m, because quorate confirms each fault with its own probes.
# The `node` label names the node. `instance` is kube-state-metrics, which reports stale data while the API server is
# down. quorate trusts neither firing nor resolved node alerts during that time.
groups:
  - name: kubernetes
    rules:
      - alert: KubeAPIDown
        # Does not fire for a cluster that is no longer scraped, because that cluster has no series.
        expr: |
          count by (cluster) (up{job="apiserver"})
          unless on (cluster)
          count by (cluster) (up{job="apiserver"} == 1)
        for: 3m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubeapidown
          summary: No API server is reachable.
          description: >-
            {{ $labels.cluster }}: none of the {{ $value }} API server(s) can be scraped. Check etcd first, because API
            servers need its quorum. Run `quorate clusters {{ $labels.cluster }}` to see etcd and each API server.

      - alert: KubeAPIInstanceUnreachable
        expr: up{job="apiserver"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubeapiinstanceunreachable
          summary: An API server is unreachable.
          description: >-
            {{ $labels.cluster }}: {{ $labels.instance }} cannot be scraped. Run
            `quorate clusters {{ $labels.cluster }}` to see the state of each API server.

      - alert: KubeNodeNotReady
        expr: |
          kube_node_status_condition{job="kube-state-metrics", condition="Ready", status="true"} == 0
          and on (cluster, node)
          kube_node_spec_unschedulable{job="kube-state-metrics"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodenotready
          summary: A node is not ready.
          description: >-
            {{ $labels.node }} has not been ready for 5m. Run `quorate clusters {{ $labels.cluster }}` to see the cause,
            if it is known.

      - alert: KubeNodeUnreachable
        expr: |
          kube_node_spec_taint{job="kube-state-metrics", key="node.kubernetes.io/unreachable", effect="NoSchedule"} == 1
          unless on (cluster, node)
          kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupted|cloud.google.com/impending-node-termination"}
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodeunreachable
          summary: A node is unreachable.
          description: >-
            The control plane has received no heartbeat from {{ $labels.node }} for 5m. Its pods may still be running.

      - alert: KubeNodeJoinFailed
        # Not in the mixin. The node is younger than the 3h range, so it has never been ready.
        expr: |
          time() - kube_node_created{job="kube-state-metrics"} < 3 * 3600
          unless on (cluster, node)
          max_over_time(kube_node_status_condition{job="kube-state-metrics", condition="Ready", status="true"}[3h]) == 1
        for: 20m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodejoinfailed
          summary: A new node has never become ready.
          description: >-
            {{ $labels.node }} has registered but has never been ready. Fix the node, or approve the run that reverts
            its join. `quorate runs` shows the approval request.

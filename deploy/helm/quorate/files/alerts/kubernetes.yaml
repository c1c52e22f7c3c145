# The API server and node alerts that quorate responds to. Names and expressions follow the Kubernetes mixin.
#
# Most fire sooner than the mixin's 15m, because quorate confirms each fault with its own probes.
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
          kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupted|karpenter.sh/rebooting|cloud.google.com/impending-node-termination|aws-node-termination-handler/spot-itn"}
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodeunreachable
          summary: A node is unreachable.
          description: >-
            The control plane has received no heartbeat from {{ $labels.node }} for 5m. Its pods may still be running.

      - alert: KubeNodeHeartbeatLost
        # Not in the mixin. Lets quorate fence a dead node early. It is too quick for a pager, so route it only to quorate.
        # With the severity `info`, kube-prometheus's InfoInhibitor would hold it back until another alert fires.
        expr: |
          kube_node_spec_taint{job="kube-state-metrics", key="node.kubernetes.io/unreachable", effect="NoSchedule"} == 1
          unless on (cluster, node)
          kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupted|karpenter.sh/rebooting|cloud.google.com/impending-node-termination|aws-node-termination-handler/spot-itn"}
          unless on (cluster, node)
          kube_node_spec_unschedulable{job="kube-state-metrics"} == 1
        for: 1m
        labels: {severity: none}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodeheartbeatlost
          summary: A node has stopped sending heartbeats.
          description: >-
            The control plane has received no heartbeat from {{ $labels.node }} for 1m. quorate checks the node with its
            own probes.

      - alert: KubeNodeProblem
        # Not in the mixin. These conditions of node-problem-detector and of EKS's node monitoring agent have a default
        # remedy. For a condition that you add to `kubernetes.conditions`, add a rule with this alert name.
        expr: |
          kube_node_status_condition{
            job="kube-state-metrics", status="true",
            condition=~"CorruptDockerOverlay2|CperHardwareErrorFatal|DiskBadBlock|FrequentContainerdRestart|FrequentDockerRestart|FrequentKubeletRestart|FrequentUnregisterNetDevice|KernelDeadlock|ReadonlyFilesystem|XfsShutdown"
          } == 1
          or
          kube_node_status_condition{
            job="kube-state-metrics", status="false",
            condition=~"AcceleratedHardwareReady|ContainerRuntimeReady|KernelReady|NetworkingReady|StorageReady"
          } == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodeproblem
          summary: A node reports a lasting problem.
          description: >-
            {{ $labels.node }} has reported {{ $labels.condition }} for 2m, and may still be ready. Run
            `quorate clusters {{ $labels.cluster }}` to see the reason and the remedy.

      - alert: KubeNodeDiskPressure
        # Not in the mixin. The kubelet gets 15m to free space by itself.
        expr: kube_node_status_condition{job="kube-state-metrics", condition="DiskPressure", status="true"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodediskpressure
          summary: A node is short of disk space.
          description: >-
            {{ $labels.node }} has been short of disk space or inodes for 15m. Its kubelet evicts pods. Free space on the
            node, or enlarge its disk.

      - alert: KubeNodeReadinessFlapping
        expr: |
          sum by (cluster, node) (
            changes(kube_node_status_condition{job="kube-state-metrics", condition="Ready", status="true"}[15m])
          ) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodereadinessflapping
          summary: A node keeps changing between ready and not ready.
          description: >-
            The readiness of {{ $labels.node }} has changed {{ $value }} times in the last 15m. Check its network, its
            load and the log of its kubelet.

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

# Alerts about API servers and nodes that quorate answers, by the names and expressions of the Kubernetes mixin.
#
# They wait a quarter of an hour there, and quorate looks for itself before it does anything: here they wait less. The
# node is in the label `node`; `instance` is kube-state-metrics, which goes on telling what it saw last while the API
# server is down. So no alert about a node is believed then, and none that is resolved either.
groups:
  - name: kubernetes
    rules:
      - alert: KubeAPIDown
        # a cluster that is no longer scraped at all has no series, and is not told of here
        expr: |
          count by (cluster) (up{job="apiserver"})
          unless on (cluster)
          count by (cluster) (up{job="apiserver"} == 1)
        for: 3m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubeapidown
          summary: No API server answers.
          description: >-
            None of {{ $value }} API server(s) of {{ $labels.cluster }} can be scraped. Look at their etcd first: without a
            quorum none works. `quorate clusters {{ $labels.cluster }}` says which control plane says what.

      - alert: KubeAPIInstanceUnreachable
        expr: up{job="apiserver"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubeapiinstanceunreachable
          summary: An API server does not answer.
          description: >-
            {{ $labels.instance }} of {{ $labels.cluster }} cannot be scraped. `quorate clusters {{ $labels.cluster }}` says
            what each control plane says of itself.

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
            {{ $labels.node }} has been unready for 5 minutes. `quorate clusters {{ $labels.cluster }}` says why, as far as
            anybody knows.

      - alert: KubeNodeUnreachable
        expr: |
          kube_node_spec_taint{job="kube-state-metrics", key="node.kubernetes.io/unreachable", effect="NoSchedule"} == 1
          unless on (cluster, node)
          kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupted|cloud.google.com/impending-node-termination"}
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodeunreachable
          summary: The control plane has lost a node.
          description: >-
            The controllers have not heard from {{ $labels.node }} for 5 minutes. Its pods may still run.

      - alert: KubeNodeJoinFailed
        # not of the mixin: it is younger than all that is looked back on, so it never was ready
        expr: |
          time() - kube_node_created{job="kube-state-metrics"} < 3 * 3600
          unless on (cluster, node)
          max_over_time(kube_node_status_condition{job="kube-state-metrics", condition="Ready", status="true"}[3h]) == 1
        for: 20m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#kubenodejoinfailed
          summary: A new node does not become ready.
          description: >-
            {{ $labels.node }} has registered, and has not been ready once. Mend it, or have its join taken back:
            `quorate runs` shows the question.

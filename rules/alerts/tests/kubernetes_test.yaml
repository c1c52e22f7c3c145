# promtool test rules rules/alerts/tests/kubernetes_test.yaml
rule_files: [../kubernetes.yaml]
evaluation_interval: 30s

tests:
  - name: KubeAPIInstanceUnreachable fires per instance, and KubeAPIDown when all are down
    interval: 30s
    input_series:
      - {series: 'up{job="apiserver", cluster="one", instance="a:6443"}', values: '1x4 0x36'}
      - {series: 'up{job="apiserver", cluster="one", instance="b:6443"}', values: '1x40'}
      - {series: 'up{job="apiserver", cluster="both", instance="a:6443"}', values: '1x4 0x36'}
      - {series: 'up{job="apiserver", cluster="both", instance="b:6443"}', values: '1x4 0x36'}
    promql_expr_test:
      - expr: ALERTS{alertname="KubeAPIDown", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="KubeAPIDown", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: 'ALERTS{alertname="KubeAPIDown", alertstate="firing", cluster="both", severity="critical"}'
            value: 1
      - expr: count by (cluster) (ALERTS{alertname="KubeAPIInstanceUnreachable", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="both"}', value: 2}
          - {labels: '{cluster="one"}', value: 1}

  - name: KubeNodeNotReady fires per node, except for cordoned nodes
    interval: 30s
    input_series:
      - {series: 'kube_node_status_condition{job="kube-state-metrics", instance="ksm:8080", cluster="c", node="n1", condition="Ready", status="true"}', values: '1x2 0x38'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", instance="ksm:8080", cluster="c", node="n2", condition="Ready", status="true"}', values: '1x2 0x38'}
      - {series: 'kube_node_spec_unschedulable{job="kube-state-metrics", instance="ksm:8080", cluster="c", node="n1"}', values: '0x40'}
      - {series: 'kube_node_spec_unschedulable{job="kube-state-metrics", instance="ksm:8080", cluster="c", node="n2"}', values: '1x40'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeNotReady", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

  - name: KubeNodeUnreachable ignores a node that the autoscaler is removing
    interval: 30s
    input_series:
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n1", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n2", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n2", key="ToBeDeletedByClusterAutoscaler", effect="NoSchedule"}', values: '_x2 1x38'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeUnreachable", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

  - name: KubeNodeJoinFailed fires for a node that was never ready, but not for one that failed later
    interval: 1m
    input_series:
      - {series: 'kube_node_created{job="kube-state-metrics", cluster="c", node="n1"}', values: '0x40'}
      - {series: 'kube_node_created{job="kube-state-metrics", cluster="c", node="n2"}', values: '0x40'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n1", condition="Ready", status="true"}', values: '0x40'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n2", condition="Ready", status="true"}', values: '0 1 0x38'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeJoinFailed", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

  - name: KubeNodeHeartbeatLost fires after 1m, except for a node that is cordoned or being removed
    interval: 30s
    input_series:
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n1", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n2", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n3", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", cluster="c", node="n3", key="karpenter.sh/disrupted", effect="NoSchedule"}', values: '_x2 1x38'}
      - {series: 'kube_node_spec_unschedulable{job="kube-state-metrics", cluster="c", node="n1"}', values: '0x40'}
      - {series: 'kube_node_spec_unschedulable{job="kube-state-metrics", cluster="c", node="n2"}', values: '1x40'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeHeartbeatLost", alertstate="firing"})
        eval_time: 1m30s
        exp_samples: []
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeHeartbeatLost", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

  - name: KubeNodeHeartbeatLost escapes kube-prometheus's InfoInhibitor, and has no severity that pages
    interval: 30s
    input_series:
      - {series: 'kube_node_spec_taint{job="kube-state-metrics", namespace="monitoring", node="n1", key="node.kubernetes.io/unreachable", effect="NoSchedule"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="KubeNodeHeartbeatLost", severity="none"}', value: 1}
      # The condition of InfoInhibitor
      - expr: ALERTS{severity="info"} unless on (namespace) ALERTS{severity=~"warning|critical", alertstate="firing"}
        eval_time: 1m
        exp_samples: []

  - name: KubeNodeProblem fires after 2m, only for a listed condition with its bad status
    interval: 30s
    input_series:
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n1", condition="KernelDeadlock", status="true"}', values: '0 1x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n2", condition="KernelDeadlock", status="true"}', values: '0x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n2", condition="KernelDeadlock", status="false"}', values: '1x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n3", condition="DiskPressure", status="true"}', values: '1x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n3", condition="KernelReady", status="true"}', values: '1x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n4", condition="KernelReady", status="false"}', values: '0 1x20'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeProblem", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeProblem", alertstate="firing"})
        eval_time: 2m30s
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}
          - {labels: '{cluster="c", node="n4"}', value: 1}

  - name: KubeNodeDiskPressure ignores pressure that the kubelet relieves
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n1", condition="DiskPressure", status="true"}', values: '1x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n2", condition="DiskPressure", status="true"}', values: '1x10 0x10'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeDiskPressure", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeDiskPressure", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

  - name: KubeNodeReadinessFlapping ignores a single outage
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n1", condition="Ready", status="true"}', values: '1x2 0x2 1x2 0x2 1x2 0x2 1x2 0x2 1x2 0x2'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", cluster="c", node="n2", condition="Ready", status="true"}', values: '1x2 0x2 1x24'}
    promql_expr_test:
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeReadinessFlapping", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (cluster, node) (ALERTS{alertname="KubeNodeReadinessFlapping", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="c", node="n1"}', value: 1}

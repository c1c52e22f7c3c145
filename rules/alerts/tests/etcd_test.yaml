# promtool test rules rules/alerts/tests/etcd_test.yaml
rule_files: [../etcd.yaml]
evaluation_interval: 30s

tests:
  - name: one of three pods down is not a quorum loss, although each has its own pod label
    interval: 30s
    input_series:
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.1:2381", pod="etcd-a"}', values: '1x80'}
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.2:2381", pod="etcd-b"}', values: '1x80'}
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.3:2381", pod="etcd-c"}', values: '1x4 0x76'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdInsufficientMembers"}
        eval_time: 35m
        exp_samples: []
      - expr: ALERTS{alertname="etcdMembersDown", alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="etcdMembersDown", alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdMembersDown", alertstate="firing", job="kube-etcd", namespace="kube-system", severity="warning"}'
            value: 1

  - name: two of three pods down fires etcdInsufficientMembers once, without a pod label
    interval: 30s
    input_series:
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.1:2381", pod="etcd-a"}', values: '1x40'}
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.2:2381", pod="etcd-b"}', values: '1x4 0x36'}
      - {series: 'up{job="kube-etcd", namespace="kube-system", endpoint="metrics", instance="10.0.0.3:2381", pod="etcd-c"}', values: '1x4 0x36'}
    alert_rule_test:
      - alertname: etcdInsufficientMembers
        eval_time: 4m
        exp_alerts: []
      - alertname: etcdInsufficientMembers
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: kube-etcd, namespace: kube-system, endpoint: metrics}
            exp_annotations:
              runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdinsufficientmembers
              summary: etcd has too few members for a quorum.
              description: >-
                kube-etcd: only 1 member(s) are up. Run `quorate incidents` to see whether a repair is in progress. If
                not, try to bring the other members back with their data. Do not restart members that are still running.

  - name: on hosts, a majority is two of three and three of five
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", cluster="three", instance="a"}', values: '1x40'}
      - {series: 'up{job="etcd", cluster="three", instance="b"}', values: '1x40'}
      - {series: 'up{job="etcd", cluster="three", instance="c"}', values: '0x40'}
      - {series: 'up{job="etcd", cluster="five", instance="a"}', values: '1x40'}
      - {series: 'up{job="etcd", cluster="five", instance="b"}', values: '1x40'}
      - {series: 'up{job="etcd", cluster="five", instance="c"}', values: '0x40'}
      - {series: 'up{job="etcd", cluster="five", instance="d"}', values: '0x40'}
      - {series: 'up{job="etcd", cluster="five", instance="e"}', values: '0x40'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdInsufficientMembers", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdInsufficientMembers", alertstate="firing", job="etcd", cluster="five", severity="critical"}'
            value: 1

  - name: etcdNoLeader fires for each member without a leader
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x20'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x20'}
      - {series: 'up{job="etcd", instance="c"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="b"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="c"}', values: '1x4 0x16'}
    promql_expr_test:
      - expr: ALERTS{alertname=~"etcd.*", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdNoLeader", alertstate="firing", job="etcd", instance="c", severity="critical"}'
            value: 1

  - name: etcdMembersDown fires for a member that is scraped but unreachable from its peers
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x80'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x80'}
      - {series: 'etcd_network_peer_sent_failures_total{job="etcd", instance="a", To="b"}', values: '0+30x80'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdMembersDown", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdMembersDown", alertstate="firing", job="etcd", severity="warning"}'
            value: 1

  - name: etcdHighNumberOfLeaderChanges fires once per cluster
    interval: 30s
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", cluster="calm", instance="a"}', values: '3x60'}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", cluster="wild", instance="a"}', values: '1+0.25x60'}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", cluster="wild", instance="b"}', values: '1+0.25x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdHighNumberOfLeaderChanges", alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdHighNumberOfLeaderChanges", alertstate="firing", job="etcd", cluster="wild", severity="warning"}'
            value: 1

  - name: etcdDatabaseQuotaLowSpace fires for each member near its quota
    interval: 30s
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a"}', values: '1.9e9x60'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="b"}', values: '2.1e9x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a"}', values: '2147483648x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="b"}', values: '2147483648x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdDatabaseQuotaLowSpace", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="etcdDatabaseQuotaLowSpace", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdDatabaseQuotaLowSpace", alertstate="firing", job="etcd", instance="b", severity="critical"}'
            value: 1

  - name: etcdCorruptAlarm fires once for each cluster that rejects writes or fails its corruption check, then resolves
    interval: 30s
    input_series:
      - {series: 'grpc_server_handled_total{job="etcd", cluster="prod", instance="a", grpc_method="Put", grpc_code="DataLoss"}', values: '0x10 1+1x9 10x30'}
      - {series: 'grpc_server_handled_total{job="etcd", cluster="prod", instance="b", grpc_method="Txn", grpc_code="DataLoss"}', values: '0x10 1+1x9 10x30'}
      - {series: 'etcd_server_healthchecks_total{job="etcd", cluster="prod", instance="a", name="data_corruption", type="readyz", status="error"}', values: '_x11 1+1x9 10x30'}
      - {series: 'etcd_server_healthchecks_total{job="etcd", cluster="idle", instance="c", name="data_corruption", type="readyz", status="error"}', values: '_x11 1+1x9 10x30'}
      - {series: 'grpc_server_handled_total{job="etcd", cluster="test", instance="d", grpc_method="Put", grpc_code="Unavailable"}', values: '0+1x50'}
      - {series: 'etcd_server_healthchecks_total{job="etcd", cluster="test", instance="d", name="data_corruption", type="readyz", status="success"}', values: '0+1x50'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdCorruptAlarm"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="etcdCorruptAlarm"}
        eval_time: 7m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdCorruptAlarm", alertstate="firing", job="etcd", cluster="prod", severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="etcdCorruptAlarm", alertstate="firing", job="etcd", cluster="idle", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="etcdCorruptAlarm"}
        eval_time: 20m
        exp_samples: []

  - name: a nearly full and a fragmented database each fire an alert, and a small one does not
    interval: 30s
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", cluster="prod", instance="full"}', values: '1.7e9x60'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", cluster="prod", instance="full"}', values: '1.6e9x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", cluster="prod", instance="full"}', values: '2e9x60'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", cluster="prod", instance="sparse"}', values: '1e9x60'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", cluster="prod", instance="sparse"}', values: '5e8x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", cluster="prod", instance="sparse"}', values: '2e9x60'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", cluster="prod", instance="small"}', values: '1e8x60'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", cluster="prod", instance="small"}', values: '1e6x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", cluster="prod", instance="small"}', values: '2e9x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdDatabaseNearQuota", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="etcdDatabaseNearQuota", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdDatabaseNearQuota", alertstate="firing", job="etcd", cluster="prod", instance="full", severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="etcdDatabaseHighFragmentationRatio", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="etcdDatabaseHighFragmentationRatio", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdDatabaseHighFragmentationRatio", alertstate="firing", job="etcd", cluster="prod", instance="sparse", severity="warning"}'
            value: 1

  - name: slow syncs and slow commits each fire an alert
    interval: 30s
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="0.008"}', values: '0+90x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="1.024"}', values: '0+100x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="+Inf"}', values: '0+100x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="0.008"}', values: '0+100x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="1.024"}', values: '0+100x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="+Inf"}', values: '0+100x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="0.008"}', values: '0+100x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="1.024"}', values: '0+100x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="a", le="+Inf"}', values: '0+100x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="0.008"}', values: '0+90x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="1.024"}', values: '0+100x60'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", cluster="prod", instance="b", le="+Inf"}', values: '0+100x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdHighFsyncDurations", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="etcdHighFsyncDurations", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdHighFsyncDurations", alertstate="firing", job="etcd", cluster="prod", instance="a", severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="etcdHighCommitDurations", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="etcdHighCommitDurations", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="etcdHighCommitDurations", alertstate="firing", job="etcd", cluster="prod", instance="b", severity="warning"}'
            value: 1

  - name: a parked run, a pending approval and a possible data loss each fire an alert
    interval: 30s
    input_series:
      - {series: 'quorate_runs_waiting{instance="q", cluster="prod", state="parked"}', values: '0x4 1x16'}
      - {series: 'quorate_runs_waiting{instance="q", cluster="prod", state="awaiting_approval"}', values: '0x4 1x16'}
      - {series: 'quorate_cluster_severity{instance="q", cluster="prod", severity="critical"}', values: '1x20'}
      - {series: 'quorate_runs_in_state{instance="q", state="running"}', values: '1x20'}
      - {series: 'quorate_data_loss_possible{instance="q", cluster="prod"}', values: '0x4 1x16'}
      - {series: 'quorate_last_alert_timestamp_seconds{instance="q"}', values: '0+30x20'}
    promql_expr_test:
      - expr: ALERTS{alertname=~"Quorate.*", alertstate="firing", severity!="none"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname=~"Quorate.*", alertstate="firing", severity!="none"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateRunParked", alertstate="firing", cluster="prod", instance="q", state="parked", severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="QuorateApprovalWaiting", alertstate="firing", cluster="prod", instance="q", state="awaiting_approval", severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="QuorateDataLossOpen", alertstate="firing", instance="q", cluster="prod", severity="warning"}'
            value: 1

  - name: A request has the severity of its cluster, and is quiet only while a page of that severity is open
    interval: 30s
    input_series:
      - {series: 'quorate_runs_waiting{cluster="upkeep", state="awaiting_approval"}', values: '1x20'}
      - {series: 'quorate_cluster_severity{cluster="upkeep", severity="info"}', values: '1x20'}
      - {series: 'quorate_runs_waiting{cluster="paged", state="awaiting_approval"}', values: '1x20'}
      - {series: 'quorate_cluster_severity{cluster="paged", severity="critical"}', values: '1x20'}
      - {series: 'quorate_runs_waiting{cluster="milder", state="awaiting_approval"}', values: '1x20'}
      - {series: 'quorate_cluster_severity{cluster="milder", severity="critical"}', values: '1x20'}
      - {series: 'quorate_paged{cluster="paged", severity="critical"}', values: '1x8 stale'}
      - {series: 'quorate_paged{cluster="milder", severity="warning"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster, severity) (ALERTS{alertname="QuorateApprovalWaiting", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{cluster="upkeep", severity="info"}', value: 1}
          - {labels: '{cluster="milder", severity="critical"}', value: 1}
      - expr: count(ALERTS{alertname="QuorateApprovalWaiting", alertstate="firing", cluster="paged"})
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]

  - name: QuorateCircuitBreakerOpen fires until the breaker is reset and its series disappears
    interval: 30s
    input_series:
      - {series: 'quorate_circuit_breaker_open{instance="q", cluster="prod"}', values: '_x4 1x8 stale'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateCircuitBreakerOpen"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateCircuitBreakerOpen", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateCircuitBreakerOpen", alertstate="firing", instance="q", cluster="prod", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateCircuitBreakerOpen"}
        eval_time: 8m
        exp_samples: []

  - name: QuorateRepairHeld fires immediately when a parked run blocks a quorum repair
    interval: 30s
    input_series:
      - {series: 'quorate_cluster_warnings{instance="q", cluster="prod", about="held"}', values: '0x4 1x8 0x8'}
      - {series: 'quorate_cluster_warnings{instance="q", cluster="prod", about="claimed"}', values: '1x20'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateRepairHeld"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateRepairHeld", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateRepairHeld", alertstate="firing", instance="q", cluster="prod", about="held", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateRepairHeld"}
        eval_time: 8m
        exp_samples: []

  - name: QuorateWatchFinding fires while a finding lasts
    interval: 30s
    input_series:
      - {series: 'quorate_watch_findings{instance="q", cluster="prod", kind="zombies"}', values: '0x4 1x8 0x8'}
      - {series: 'quorate_watch_findings{instance="q", cluster="prod", kind="proof"}', values: '0x20'}
      - {series: 'quorate_watch_findings{instance="q", cluster="test", kind="proof"}', values: '0x4 1x16'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateWatchFinding"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateWatchFinding", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateWatchFinding", alertstate="firing", instance="q", cluster="prod", kind="zombies", severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="QuorateWatchFinding", alertstate="firing", instance="q", cluster="test", kind="proof", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateWatchFinding", alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateWatchFinding", alertstate="firing", instance="q", cluster="test", kind="proof", severity="critical"}'
            value: 1

  - name: QuorateDeaf fires when no heartbeat arrives and when quorate is down
    interval: 30s
    input_series:
      - {series: 'quorate_last_alert_timestamp_seconds{instance="q"}', values: '0x70 _x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateHeartbeat", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateHeartbeat", alertstate="firing", severity="none"}'
            value: 1
      - expr: ALERTS{alertname="QuorateDeaf", alertstate="firing"}
        eval_time: 24m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateDeaf", alertstate="firing"}
        eval_time: 27m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateDeaf", alertstate="firing", instance="q", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateDeaf", alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateDeaf", alertstate="firing", severity="critical"}'
            value: 1

  - name: QuorateClusterStopped fires immediately
    interval: 30s
    input_series:
      - {series: 'quorate_cluster_stopped{cluster="prod", instance="q"}', values: '0x4 1x20'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateClusterStopped", alertstate="firing"}
        eval_time: 2m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateClusterStopped", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateClusterStopped", alertstate="firing", cluster="prod", instance="q", severity="critical"}'
            value: 1

  - name: QuorateReloadRefused fires after 5m and resolves after a successful reload
    interval: 1m
    input_series:
      - {series: 'quorate_config_last_reload_successful{instance="q"}', values: '1 0x9 1x10'}
      - {series: 'quorate_cluster_verdict{cluster="prod", instance="q", subject="etcd", verdict="healthy"}', values: '1x20'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateReloadRefused", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateReloadRefused", alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateReloadRefused", alertstate="firing", cluster="prod", instance="q", severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="QuorateReloadRefused", alertstate="firing"}
        eval_time: 15m
        exp_samples: []

  - name: QuorateStoreFails fires after 1m and resolves when the store recovers
    interval: 30s
    input_series:
      - {series: 'quorate_store_healthy{instance="q"}', values: '1x4 0x10 1x20'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateStoreFails", alertstate="firing"}
        eval_time: 3m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateStoreFails", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateStoreFails", alertstate="firing", instance="q", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateStoreFails", alertstate="firing"}
        eval_time: 10m
        exp_samples: []

  - name: QuorateRepairLeftovers fires until no task remains
    interval: 30s
    input_series:
      - {series: 'quorate_repair_leftovers{cluster="prod", instance="q"}', values: '0x4 2x20 1x20 0x20'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateRepairLeftovers", alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateRepairLeftovers", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateRepairLeftovers", alertstate="firing", cluster="prod", instance="q", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateRepairLeftovers", alertstate="firing"}
        eval_time: 26m
        exp_samples: []

  - name: cluster warnings fire their alerts, the critical ones immediately
    interval: 30s
    input_series:
      - {series: 'quorate_cluster_warnings{cluster="prod", instance="q", about="vantage"}', values: '0x4 2x40 0x20'}
      - {series: 'quorate_cluster_warnings{cluster="prod", instance="q", about="force_new_cluster"}', values: '0x4 1x60'}
      - {series: 'quorate_cluster_warnings{cluster="prod", instance="q", about="certificate"}', values: '0x4 1x60'}
      - {series: 'quorate_cluster_warnings{cluster="test", instance="q", about="certificate"}', values: '0x64'}
      - {series: 'quorate_cluster_warnings{cluster="test", instance="q", about="refused"}', values: '0x4 1x60'}
      - {series: 'quorate_cluster_warnings{cluster="test", instance="q", about="split"}', values: '0x4 1x2 0x58'}
      - {series: 'quorate_cluster_warnings{cluster="test", instance="q", about="diverged"}', values: '0x4 1x60'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateDiverged", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateDiverged", alertstate="firing", cluster="test", instance="q", about="diverged", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateSplit", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateSplit", alertstate="firing", cluster="test", instance="q", about="split", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname="QuorateSplit"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname=~"Quorate(Vantage|Force|Cert).*", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateForceNewCluster", alertstate="firing", cluster="prod", instance="q", about="force_new_cluster", severity="critical"}'
            value: 1
      - expr: ALERTS{alertname=~"Quorate(Vantage|Force|Cert).*", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateVantageDenied", alertstate="firing", cluster="prod", instance="q", about="vantage", severity="warning"}'
            value: 1
          - labels: 'ALERTS{alertname="QuorateForceNewCluster", alertstate="firing", cluster="prod", instance="q", about="force_new_cluster", severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="QuorateCertificateExpires", alertstate="firing", cluster="prod", instance="q", about="certificate", severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="QuorateVantageDenied", alertstate="firing"}
        eval_time: 25m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateCannotRead", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateCannotRead", alertstate="firing", cluster="test", instance="q", about="refused", severity="warning"}'
            value: 1

  - name: QuorateNotCapable fires after 2h, and not for a single failed check
    interval: 1m
    input_series:
      - {series: 'quorate_capability_ok{cluster="prod", instance="q", what="tools"}', values: '1x4 0x200 1x60'}
      - {series: 'quorate_capability_ok{cluster="prod", instance="q", what="host"}', values: '1x4 0x59 1x200'}
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateNotCapable", alertstate="firing"}
        eval_time: 90m
        exp_samples: []
      - expr: ALERTS{alertname="QuorateNotCapable", alertstate="firing"}
        eval_time: 150m
        exp_samples:
          - labels: 'ALERTS{alertname="QuorateNotCapable", alertstate="firing", cluster="prod", instance="q", what="tools", severity="warning"}'
            value: 1
      - expr: ALERTS{alertname="QuorateNotCapable", alertstate="firing"}
        eval_time: 220m
        exp_samples: []

  - name: QuorateBackupOld fires after two intervals, and QuorateDrillFailed has the step
    interval: 1m
    input_series:
      - {series: 'quorate_schedule_interval_seconds{cluster="old", playbook="etcd-backup"}', values: '600x60'}
      - {series: 'quorate_schedule_interval_seconds{cluster="new", playbook="etcd-backup"}', values: '600x60'}
      - {series: 'quorate_schedule_last_success_timestamp_seconds{cluster="old", playbook="etcd-backup"}', values: '0x60'}
      - {series: 'quorate_schedule_last_success_timestamp_seconds{cluster="new", playbook="etcd-backup"}', values: '0+60x60'}
      - {series: 'quorate_schedule_failed{cluster="new", playbook="etcd-drill", step="room_enough"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, cluster, step) (ALERTS{alertname=~"QuorateBackupOld|QuorateDrillFailed", alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="QuorateBackupOld", cluster="old"}', value: 1}
          - {labels: '{alertname="QuorateDrillFailed", cluster="new", step="room_enough"}', value: 1}

  - name: QuorateClusterDeaf fires across a restart of quorate, but not for a removed cluster
    interval: 1m
    input_series:
      - {series: 'quorate_last_heartbeat_timestamp_seconds{cluster="heard"}', values: '0+60x40'}
      - {series: 'quorate_last_heartbeat_timestamp_seconds{cluster="deaf"}', values: '0+60x4 stale'}
      - {series: 'quorate_last_heartbeat_timestamp_seconds{cluster="gone"}', values: '0+60x4 stale'}
      - {series: 'quorate_cluster_verdict{cluster="heard"}', values: '1x40'}
      - {series: 'quorate_cluster_verdict{cluster="deaf"}', values: '1x40'}
      - {series: 'quorate_incidents_escalated{cluster="heard", response="a"}', values: '1x40'}
      - {series: 'quorate_incidents_escalated{cluster="deaf", response="a"}', values: '0x40'}
      - {series: 'quorate_cluster_severity{cluster="heard", severity="critical"}', values: '1x40'}
    promql_expr_test:
      - expr: ALERTS{alertname=~"QuorateClusterDeaf|QuorateEscalated", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="QuorateClusterDeaf", alertstate="firing", cluster="deaf", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="QuorateEscalated", alertstate="firing", cluster="heard", response="a", severity="critical"}', value: 1}

  - name: QuorateAsks and QuorateCannotRepair fire for different reasons
    interval: 30s
    input_series:
      - {series: 'quorate_incidents_blocked{cluster="prod", instance="q", response="etcd-quorum-lost", reason="permanence"}', values: '1x10 stale'}
      - {series: 'quorate_incidents_blocked{cluster="test", instance="q", response="etcd-quorum-lost", reason="capability"}', values: '1x10 stale'}
      - {series: 'quorate_cluster_severity{instance="q", cluster="prod", severity="critical"}', values: '1x10 stale'}
      - {series: 'quorate_cluster_severity{instance="q", cluster="test", severity="critical"}', values: '1x10 stale'}
    promql_expr_test:
      - expr: count by (cluster, reason) (ALERTS{alertname="QuorateAsks", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: count by (cluster, reason) (ALERTS{alertname="QuorateAsks", alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{cluster="prod", reason="permanence"}', value: 1}
      - expr: count by (cluster, reason) (ALERTS{alertname="QuorateCannotRepair", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (cluster, reason) (ALERTS{alertname="QuorateCannotRepair", alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{cluster="test", reason="capability"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="QuorateAsks", alertstate="firing"})
        eval_time: 7m
        exp_samples: []

  - name: QuorateStoreFails fires once for each cluster of the affected server
    interval: 30s
    input_series:
      - {series: 'quorate_store_healthy{instance="q"}', values: '0x10'}
      - {series: 'quorate_store_healthy{instance="r"}', values: '1x10'}
      - {series: 'quorate_cluster_verdict{cluster="prod", instance="q", subject="etcd", verdict="healthy"}', values: '1x10'}
      - {series: 'quorate_cluster_verdict{cluster="prod", instance="q", subject="etcd", verdict="lost"}', values: '0x10'}
      - {series: 'quorate_cluster_verdict{cluster="test", instance="q", subject="etcd", verdict="healthy"}', values: '1x10'}
      - {series: 'quorate_cluster_verdict{cluster="other", instance="r", subject="etcd", verdict="healthy"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateStoreFails", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
          - {labels: '{cluster="test"}', value: 1}

  - name: QuorateDeaf keeps firing for each cluster while quorate is down for hours
    interval: 30s
    input_series:
      - {series: 'quorate_last_alert_timestamp_seconds{instance="q"}', values: '0x70 stale _x300 11000+30x20'}
      - {series: 'quorate_cluster_verdict{cluster="prod", instance="q", subject="etcd", verdict="healthy"}', values: '1x70 stale _x300 1x20'}
      - {series: 'quorate_cluster_verdict{cluster="test", instance="q", subject="etcd", verdict="healthy"}', values: '1x70 stale _x300 1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateDeaf", alertstate="firing"})
        eval_time: 24m
        exp_samples: []
      - expr: count by (cluster) (ALERTS{alertname="QuorateDeaf", alertstate="firing"})
        eval_time: 27m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
          - {labels: '{cluster="test"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="QuorateDeaf", alertstate="firing"})
        eval_time: 37m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
          - {labels: '{cluster="test"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="QuorateDeaf", alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
          - {labels: '{cluster="test"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="QuorateDeaf", alertstate="firing"})
        eval_time: 3h10m
        exp_samples: []

  - name: each cluster has a heartbeat while its members are down, and their alerts have its label
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", cluster="prod", instance="a"}', values: '1x60'}
      - {series: 'up{job="etcd", cluster="prod", instance="b"}', values: '0x60'}
      - {series: 'up{job="apiserver", cluster="test", instance="c"}', values: '0x60'}
      - {series: 'etcd_server_has_leader{job="etcd", cluster="prod", instance="a"}', values: '0x60'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", cluster="prod", instance="a"}', values: '99x60'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", cluster="prod", instance="a"}', values: '100x60'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateHeartbeat", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
          - {labels: '{cluster="test"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="etcdMembersDown", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="etcdNoLeader", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="etcdDatabaseQuotaLowSpace", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}

  - name: QuorateMarksLeft fires after 30m
    interval: 30s
    input_series:
      - {series: 'quorate_watch_findings{cluster="prod", instance="q", kind="marks"}', values: '1x70'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateMarksLeft", alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - expr: count by (cluster) (ALERTS{alertname="QuorateMarksLeft", alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}

  - name: QuorateNoticesFail fires for persistent failures, but not for two
    interval: 1m
    input_series:
      - {series: 'quorate_notices_failed_total{cluster="prod", channel="pagerduty"}', values: '1+1x20'}
      - {series: 'quorate_notices_failed_total{cluster="test", channel="pagerduty"}', values: '1 2x19'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateNoticesFail", alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}

  - name: an ignored alert is named with its missing label
    interval: 1m
    input_series:
      - {series: 'quorate_alerts_missing_label{cluster="ops", alert="KubeNodeNotReady", label="cluster"}', values: '1x5'}
    promql_expr_test:
      - expr: count by (cluster, alert, label) (ALERTS{alertname="QuorateAlertsIgnored", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{cluster="ops", alert="KubeNodeNotReady", label="cluster"}', value: 1}

  - name: QuorateDatabaseDown fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_database_up{cluster="ops", instance="a"}', values: '0x20'}
      - {series: 'quorate_database_up{cluster="test", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateDatabaseDown", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: QuorateDatabaseNotDurable fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_database_durable{cluster="ops", instance="a"}', values: '0x20'}
      - {series: 'quorate_database_durable{cluster="test", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateDatabaseNotDurable", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: QuorateShardHasNoLeader fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_shard_has_leader{cluster="ops", instance="a"}', values: '0x20'}
      - {series: 'quorate_shard_has_leader{cluster="test", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateShardHasNoLeader", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: QuorateNoStandby fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_replicas_standby{cluster="ops", instance="a"}', values: '0x20'}
      - {series: 'quorate_replicas_standby{cluster="test", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateNoStandby", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: QuorateLeaderFlapping fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_shard_epoch{cluster="ops", instance="a"}', values: '1+1x20'}
      - {series: 'quorate_shard_epoch{cluster="test", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateLeaderFlapping", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: QuorateConfigurationDrift fires only for the affected installation
    interval: 1m
    input_series:
      - {series: 'quorate_replicas_drifted{cluster="ops", instance="a"}', values: '1x20'}
      - {series: 'quorate_replicas_drifted{cluster="test", instance="b"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="QuorateConfigurationDrift", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="ops"}', value: 1}

  - name: etcdCertificateRenewalDue fires once for a cluster, until its certificates are renewed
    interval: 1m
    input_series:
      - {series: 'quorate_certificates_due{cluster="prod", instance="a"}', values: '3x10 1x5 stale'}
      - {series: 'quorate_certificates_due{cluster="prod", instance="b"}', values: '3x10 stale'}
    promql_expr_test:
      - expr: ALERTS{alertname="etcdCertificateRenewalDue", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: count by (cluster) (ALERTS{alertname="etcdCertificateRenewalDue", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="prod"}', value: 1}
      - expr: ALERTS{alertname="etcdCertificateRenewalDue"}
        eval_time: 19m
        exp_samples: []

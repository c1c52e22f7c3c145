# The etcd alerts that quorate responds to, and alerts about quorate itself.
#
# The etcd alerts follow the etcd mixin, aggregated `without (instance, pod)`. A rule that keeps `pod` puts each member
# in its own group and reports one dead pod as "insufficient members", so quorate ignores such an alert.
# etcdMembersDown drops zeros before the `or`. A zero would hide the second operand, which covers members that are no
# longer scraped.
# Every alert has a `cluster` label if its source series do.
# An alert only opens an incident. quorate probes the members before it repairs anything.
groups:
  - name: etcd
    rules:
      - alert: etcdMembersDown
        expr: |
          max without (endpoint) (
            (sum without (instance, pod) (up{job=~".*etcd.*"} == bool 0) > 0)
          or
            count without (To) (
              sum without (instance, pod) (rate(etcd_network_peer_sent_failures_total{job=~".*etcd.*"}[120s])) > 0.01
            )
          )
        for: 20m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdmembersdown
          summary: etcd members are down.
          description: >-
            {{ $labels.job }}: {{ $value }} member(s) are down. If too few remain for a quorum, writes fail and
            recovery may lose data. Run `quorate clusters` to see which members are down and whether a repair is
            in progress.

      - alert: etcdInsufficientMembers
        expr: |
          sum without (instance, pod) (up{job=~".*etcd.*"} == bool 1)
          <
          (count without (instance, pod) (up{job=~".*etcd.*"}) + 1) / 2
        for: 3m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdinsufficientmembers
          summary: etcd has too few members for a quorum.
          description: >-
            {{ $labels.job }}: only {{ $value }} member(s) are up. Run `quorate incidents` to see whether a repair is in
            progress. If not, try to bring the other members back with their data. Do not restart members that are still
            running.

      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdnoleader
          summary: An etcd member has no leader.
          description: >-
            {{ $labels.job }}: {{ $labels.instance }} has no leader. If only this member is affected, it is isolated
            from a healthy cluster. If all are, they have lost quorum or cannot reach each other's peer ports. Run
            `quorate incidents` for the diagnosis.

      - alert: etcdHighNumberOfLeaderChanges
        expr: |
          increase(
            (
              max without (instance, pod) (etcd_server_leader_changes_seen_total{job=~".*etcd.*"})
            or
              0 * absent(etcd_server_leader_changes_seen_total{job=~".*etcd.*"})
            )[15m:1m]
          ) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdhighnumberofleaderchanges
          summary: The etcd leader changes frequently.
          description: >-
            {{ $labels.job }}: {{ $value | humanize }} leader changes in the last 15m. Each election blocks writes for
            about a second. Common causes are slow disks, an overloaded host and an unreliable network. Run
            `quorate incidents` for the diagnosis.

      - alert: etcdDatabaseQuotaLowSpace
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m])
          /
          last_over_time(etcd_server_quota_backend_bytes{job=~".*etcd.*"}[5m])
          > 0.95
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcddatabasequotalowspace
          summary: An etcd member's database is close to its quota.
          description: >-
            {{ $labels.job }}: the database of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its
            quota. At the quota, the whole cluster rejects writes. Unless quorate is already doing so, compact the
            history and defragment one member at a time. Find the source of the growth, or raise --quota-backend-bytes.

      # etcd 3.5 exports no metric for its alarms. etcd_debugging_server_alarms of 3.6 is lost on a restart, and stays
      # above zero after a disarm if the alarm was raised twice. So this counts rejected writes and failed /readyz checks.
      - alert: etcdCorruptAlarm
        expr: |
          sum without (instance, pod, grpc_type, grpc_service, grpc_method, grpc_code) (
            rate(grpc_server_handled_total{job=~".*etcd.*", grpc_code="DataLoss"}[5m])
          ) > 0
          or
          sum without (instance, pod, name, type, status) (
            rate(etcd_server_healthchecks_total{job=~".*etcd.*", name="data_corruption", status="error"}[5m])
          ) > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdcorruptalarm
          summary: etcd rejects writes because its members hold different data.
          description: >-
            {{ $labels.job }}: etcd has raised a CORRUPT alarm. It rejects writes, and the corrupt member serves wrong
            reads. Run `quorate incidents` to see which member differs and to review the repair. Do not disarm the alarm
            while the members differ.

      # Not in the mixin. It leaves time for an approval before the alert above fires.
      - alert: etcdDatabaseNearQuota
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m])
          /
          last_over_time(etcd_server_quota_backend_bytes{job=~".*etcd.*"}[5m])
          > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcddatabasenearquota
          summary: An etcd member's database is over 80% of its quota.
          description: >-
            {{ $labels.job }}: the database of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its
            quota. At the quota, the whole cluster rejects writes. Run `quorate incidents` to see the proposed repair.

      # The thresholds are those with which quorate confirms fragmentation: 45% of the file and 100 MiB are free.
      - alert: etcdDatabaseHighFragmentationRatio
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"}[5m])
          /
          last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m])
          <= 0.55
          and
          last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m])
          -
          last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"}[5m])
          >= 104857600
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcddatabasehighfragmentationratio
          summary: Much of an etcd member's database file is unused.
          description: >-
            {{ $labels.job }}: only {{ $value | humanizePercentage }} of the database file of {{ $labels.instance }} is in
            use, but all of it counts towards the quota. Run `quorate incidents` to see the proposed defragmentation.

      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdhighfsyncdurations
          summary: An etcd member's WAL syncs are slow.
          description: >-
            {{ $labels.job }}: 1% of the WAL syncs of {{ $labels.instance }} take over
            {{ $value | humanizeDuration }}. On the leader, this delays every write. Run `quorate incidents` to see whether
            the leadership can move to a faster disk.

      - alert: etcdHighCommitDurations
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdhighcommitdurations
          summary: An etcd member's database commits are slow.
          description: >-
            {{ $labels.job }}: 1% of the database commits of {{ $labels.instance }} take over
            {{ $value | humanizeDuration }}. On the leader, this delays every write. Run `quorate incidents` to see whether
            the leadership can move to a faster disk.

  - name: quorate
    rules:
      # Always fires, once for each scraped cluster. QuorateDeaf and QuorateClusterDeaf fire when it stops arriving.
      - alert: QuorateHeartbeat
        expr: group by (cluster) (up{job=~".*etcd.*|apiserver"}) or on () vector(1)
        labels: {severity: none}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateheartbeat
          summary: This alert always fires, so that quorate can verify alert delivery.
          description: >-
            Route this alert to quorate's webhook with a repeat_interval of 5m or less, and never to a pager.

      # The rules with `quorate_paged` are quiet while quorate's own page is open. Their `for` leaves it time to open.
      - alert: QuorateRunParked
        expr: |
          (quorate_runs_waiting{state="parked"} > 0)
          * ignoring (state, severity) group_left (severity) quorate_cluster_severity
          unless on (cluster, severity) quorate_paged
        for: 1m
        labels: {severity: '{{ $labels.severity }}'}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterunparked
          summary: A repair stopped partway and needs an operator.
          description: >-
            {{ $labels.cluster }}: a run is parked. Do not repair its target in another way. Find the run with
            `quorate runs --state parked`. `quorate runs RUN` shows the failed step and whether the point of no return
            was passed. Fix the cause and run `quorate resume RUN --reason '…'`, or give up with
            `quorate abandon RUN --reason '…'`. After the point of no return, abandoning only cleans up. Before it,
            abandoning restores the old data and starts the old members. If you rebuilt the cluster manually, move the
            old data away first, or the old members will start beside the new cluster.

      - alert: QuorateRepairHeld
        expr: quorate_cluster_warnings{about="held"} > 0 unless on (cluster) quorate_paged{severity="critical"}
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterepairheld
          summary: etcd has lost quorum, and a parked run is blocking the repair.
          description: >-
            {{ $labels.cluster }} stays down until an operator ends the parked run. quorate could not roll the run back,
            or the run was started manually. Run `quorate clusters {{ $labels.cluster }}` for the command that ends it.
            The quorum repair then starts automatically.

      - alert: QuorateApprovalWaiting
        expr: |
          (quorate_runs_waiting{state="awaiting_approval"} > 0)
          * ignoring (state, severity) group_left (severity) quorate_cluster_severity
          unless on (cluster, severity) quorate_paged
        for: 1m
        labels: {severity: '{{ $labels.severity }}'}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateapprovalwaiting
          summary: A repair is waiting for approval.
          description: >-
            {{ $labels.cluster }}: a repair cannot continue until an operator decides. Find the run with `quorate runs`,
            and review its evidence, expected loss and commands with `quorate runs RUN`. For a rebuild, first check
            whether a lost member can return with its data. Run `quorate approve RUN --reason '…'` or
            `quorate deny RUN --reason '…'` before the request expires.

      - alert: QuorateCircuitBreakerOpen
        expr: quorate_circuit_breaker_open > 0 unless on (cluster) quorate_paged{severity="warning"}
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecircuitbreakeropen
          summary: quorate has stopped taking nodes out of service without approval.
          description: >-
            {{ $labels.cluster }}: repairs would have disrupted more nodes in an hour than `disruption_budget` allows.
            Every cordon, drain or deletion now needs approval. Run `quorate why {{ $labels.cluster }}` and check
            whether the alerts are false, then run `quorate reset-breaker {{ $labels.cluster }} --reason '…'`.

      # No run has started yet, so QuorateApprovalWaiting does not fire.
      - alert: QuorateAsks
        expr: |
          (quorate_incidents_blocked{reason!~"capability|version|own_store"} > 0)
          * ignoring (response, reason, severity) group_left (severity) quorate_cluster_severity
          unless on (cluster, severity) quorate_paged
        for: 1m
        labels: {severity: '{{ $labels.severity }}'}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateasks
          summary: A fault is confirmed, but its repair needs an operator's decision.
          description: >-
            {{ $labels.cluster }}: {{ $labels.response }} cannot start a repair without an operator (reason:
            {{ $labels.reason }}). Run `quorate why {{ $labels.cluster }}` for the details and the next command.

      - alert: QuorateCannotRepair
        expr: |
          (quorate_incidents_blocked{reason=~"capability|version|own_store"} > 0)
          * ignoring (response, reason, severity) group_left (severity) quorate_cluster_severity
          unless on (cluster, severity) quorate_paged
        for: 2m
        labels: {severity: '{{ $labels.severity }}'}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecannotrepair
          summary: A fault is confirmed, but a prerequisite for its repair is missing.
          description: >-
            {{ $labels.cluster }}: {{ $labels.response }} cannot start a repair (reason: {{ $labels.reason }}). Run
            `quorate why {{ $labels.cluster }}` to see what is missing. The repair starts automatically once that is
            fixed.

      # A failed notification is retried, so the counter keeps rising while the channel is down.
      - alert: QuorateNoticesFail
        expr: increase(quorate_notices_failed_total[3m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratenoticesfail
          summary: quorate cannot deliver notifications.
          description: >-
            {{ $labels.cluster }}: notifications to {{ $labels.channel }} are failing, so you may have missed a page.
            Run `quorate why {{ $labels.cluster }}` for the state of the cluster, and check quorate's log for the
            delivery error.

      - alert: QuorateAlertsIgnored
        expr: quorate_alerts_missing_label > 0
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratealertsignored
          summary: quorate ignores an alert because it matches no cluster.
          description: >-
            {{ $labels.alert }} has no `{{ $labels.label }}` label, so it starts no repair. Add the label to
            `external_labels` in Prometheus, or remove it from the cluster's `match`.

      - alert: QuorateEscalated
        expr: |
          (quorate_incidents_escalated > 0)
          * ignoring (response, severity) group_left (severity) quorate_cluster_severity
          unless on (cluster, severity) quorate_paged
        for: 1m
        labels: {severity: '{{ $labels.severity }}'}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateescalated
          summary: quorate has stopped trying to repair an incident and needs an operator.
          description: >-
            {{ $labels.cluster }}: {{ $labels.response }} has escalated an incident. Run
            `quorate why {{ $labels.cluster }}` to see what was tried and what is blocking the repair.

      - alert: QuorateDataLossOpen
        expr: quorate_data_loss_possible > 0 unless on (cluster) quorate_paged{severity="warning"}
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedatalossopen
          summary: A repair may have lost writes, and the loss is unacknowledged.
          description: >-
            {{ $labels.cluster }}: run `quorate losses` for the affected revisions, the time window and the clients to
            restart, which may still cache lost writes. Inform the data's owners, check what was written in that window,
            then run `quorate ack LOSS --reason '…'`. Until then, any repair that could lose data needs approval.

      - alert: QuorateWatchFinding
        expr: quorate_watch_findings{kind!="marks"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratewatchfinding
          summary: A check after a rebuild found a problem.
          description: >-
            {{ $labels.cluster }}: run `quorate clusters {{ $labels.cluster }}` for the finding. With kind="zombies",
            old members are running again with their old data. They do not harm the rebuilt cluster, but clients may
            reach them. Stop them to resolve this alert, and move their data aside: it may contain lost writes. With
            kind="proof", the members' data differs or could not be compared. Stop the clients and compare the members
            manually, then silence this alert, because the check is not repeated.

      - alert: QuorateMarksLeft
        expr: quorate_watch_findings{kind="marks"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratemarksleft
          summary: A finished repair left a cordon, a taint or a paused controller.
          description: >-
            {{ $labels.cluster }}: run `quorate clusters {{ $labels.cluster }}` to find the run. quorate cleans up
            automatically when an API server is available, no run is open, and the cluster is neither paused nor in
            observe mode. If all of that holds, check quorate's log for the error.

      - alert: QuorateClusterStopped
        expr: quorate_cluster_stopped > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateclusterstopped
          summary: quorate has stopped monitoring and repairing a cluster.
          description: >-
            {{ $labels.cluster }}: an internal error stopped quorate's work on this cluster, so a quorum loss would not
            be repaired. Other clusters are unaffected. Save the output of `quorate clusters {{ $labels.cluster }}` for
            a bug report, then restart quorate. It resumes from its journal.

      - alert: QuorateReloadRefused
        expr: |
          group by (cluster, job, instance) (quorate_cluster_verdict) and on (job, instance) quorate_config_last_reload_successful == 0
          or on (job, instance)
          quorate_config_last_reload_successful == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratereloadrefused
          summary: quorate failed to reload its configuration.
          description: >-
            quorate is still using the previous configuration, and would fail to start if restarted. Changes to modes,
            maintenance windows and tokens are not in effect. Run `quorate check` to see the errors.

      # Fires once per cluster, so that each cluster's owners are notified. A server with no clusters fires it once.
      - alert: QuorateStoreFails
        expr: |
          group by (cluster, job, instance) (quorate_cluster_verdict) and on (job, instance) quorate_store_healthy == 0
          or on (job, instance)
          quorate_store_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratestorefails
          summary: quorate cannot write its journal, so it rejects alerts and repairs nothing.
          description: >-
            The disk that holds quorate's store is full, failing or unresponsive. Check quorate's log for the cause.
            quorate resumes automatically once the disk accepts writes.

      # Only `quorate doctor` reports the `alerts` check. A cluster that was always healthy has never sent an alert.
      - alert: QuorateNotCapable
        expr: quorate_capability_ok{what!="alerts"} == 0 unless on (cluster) quorate_paged{severity="warning"}
        for: 2h
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratenotcapable
          summary: A prerequisite for repairing an etcd cluster is missing.
          description: >-
            {{ $labels.cluster }}: the {{ $labels.what }} check is failing, so a repair would fail too. Run
            `quorate doctor {{ $labels.cluster }}` to repeat the checks and see how to fix each problem.

      - alert: QuorateSplit
        expr: quorate_cluster_warnings{about="split"} > 0 unless on (cluster) quorate_paged{severity="critical"}
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratesplit
          summary: etcd has split into two clusters, and clients may write to both.
          description: >-
            {{ $labels.cluster }}: run `quorate clusters {{ $labels.cluster }}` to see both leaders and their members.
            Choose the cluster to keep. Stop the members of the other cluster, and keep their data.

      - alert: QuorateCannotRead
        expr: quorate_cluster_warnings{about=~"unread|refused"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecannotread
          summary: quorate cannot read an etcd cluster or one of its members.
          description: >-
            {{ $labels.cluster }}: a quorum loss would not be repaired. Run `quorate clusters {{ $labels.cluster }}` to
            see which members reject quorate or do not respond. The usual cause is a wrong certificate, user or URL in
            quorate's configuration.

      - alert: QuorateVantageDenied
        expr: quorate_cluster_warnings{about="vantage"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratevantagedenied
          summary: A probe reports that an etcd member is down although it is serving.
          description: >-
            {{ $labels.cluster }}: a member is serving, but its host, its metrics URL or Prometheus reports that it is
            down. quorate ignores that source until it is fixed, so repairing a quorum loss would need an operator. Run
            `quorate clusters {{ $labels.cluster }}` to see the member. The usual cause is a wrong `host`, `service` or
            `data_dir` in the inventory.

      - alert: QuorateDiverged
        expr: quorate_cluster_warnings{about="diverged"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratediverged
          summary: Members of an etcd cluster hold different data.
          description: >-
            {{ $labels.cluster }}: clients get different results from different members. Run
            `quorate clusters {{ $labels.cluster }}` to see which member differs. Save a snapshot of each member before
            replacing any.

      - alert: QuorateForceNewCluster
        expr: quorate_cluster_warnings{about="force_new_cluster"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateforcenewcluster
          summary: An etcd member has --force-new-cluster set, and its next start would remove all other members.
          description: >-
            {{ $labels.cluster }}: run `quorate clusters {{ $labels.cluster }}` to see the member and where the flag is
            set. Remove the flag before the member next starts. The running process needs no restart.

      - alert: QuorateCertificateExpires
        expr: quorate_cluster_warnings{about="certificate"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecertificateexpires
          summary: A certificate for an etcd cluster expires soon or has expired.
          description: >-
            {{ $labels.cluster }}: run `quorate clusters {{ $labels.cluster }}` to see the certificate and its expiry
            time, then renew it. With an expired peer certificate, a restarted member finds no leader. With an expired
            client certificate, quorate cannot read any member.

      - alert: etcdCertificateRenewalDue
        # Named like the etcd alerts, so that the same route delivers it to quorate.
        expr: max by (cluster) (quorate_certificates_due) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdcertificaterenewaldue
          summary: The certificates of an etcd cluster are due for renewal.
          description: >-
            {{ $labels.cluster }}: the certificates of {{ $value }} member(s) expire within 30 days or have expired. On
            kubeadm, approve the renewal that `quorate runs` shows. Otherwise, renew them with your own tools.

      - alert: QuorateRepairLeftovers
        expr: quorate_repair_leftovers > 0 unless on (cluster) quorate_paged{severity="warning"}
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterepairleftovers
          summary: A repair was abandoned after its point of no return, and the cluster is incomplete.
          description: >-
            {{ $labels.cluster }}: {{ $value }} manual task(s) remain. Find the abandoned run with `quorate runs`.
            `quorate runs RUN` lists the tasks and their commands. This alert resolves when all members in the inventory
            are healthy voters.

      - alert: QuorateBackupOld
        expr: |
          time() - quorate_schedule_last_success_timestamp_seconds{playbook="etcd-backup"}
          > 2 * quorate_schedule_interval_seconds
          unless on (cluster) quorate_paged{severity="warning"}
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratebackupold
          summary: No etcd backup has succeeded for two scheduled intervals.
          description: >-
            {{ $labels.cluster }}: run `quorate runs` to see the recent backups and why they failed. No backup is taken
            while the cluster is under repair or without quorum.

      - alert: QuorateDrillFailed
        expr: quorate_schedule_failed{playbook="etcd-drill"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedrillfailed
          summary: A recovery drill failed, so a real rebuild might fail too.
          description: >-
            {{ $labels.cluster }}: the drill failed at step {{ $labels.step }}. Find the run with `quorate runs`, and
            see the cause with `quorate runs RUN`.

      # Fires once per cluster. While quorate is down, the clusters come from its last scrapes, then from this alert.
      - alert: QuorateDeaf
        expr: |
          group by (cluster) (
            quorate_cluster_verdict and on (job, instance) time() - quorate_last_alert_timestamp_seconds > 900
          or
            (last_over_time(quorate_cluster_verdict[10m]) or ALERTS{alertname="QuorateDeaf"})
            and on () absent(quorate_last_alert_timestamp_seconds)
          )
          or on ()
          (time() - quorate_last_alert_timestamp_seconds > 900 or absent(quorate_last_alert_timestamp_seconds))
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedeaf
          summary: quorate is down or receives no alerts, so a quorum loss would not be repaired.
          description: >-
            No alert has reached quorate for 15m although QuorateHeartbeat always fires, or Prometheus cannot scrape
            quorate. Check quorate's `/-/ready` endpoint. Then check Alertmanager for failed webhook notifications
            (alertmanager_notifications_failed_total), and for a silence or route that blocks the heartbeat.

      # Covers clusters that sent a heartbeat in the last 7d. The range is needed because a restart resets the metric.
      - alert: QuorateClusterDeaf
        expr: |
          time() - max by (cluster) (max_over_time(quorate_last_heartbeat_timestamp_seconds[7d])) > 900
          and on (cluster)
          quorate_cluster_verdict
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateclusterdeaf
          summary: A cluster's alerts no longer reach quorate, so a quorum loss there would not be repaired.
          description: >-
            {{ $labels.cluster }}: QuorateHeartbeat has not arrived for 15m. Check the cluster's Prometheus, its
            Alertmanager and the route to quorate.

      - alert: QuorateDatabaseDown
        expr: quorate_database_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedatabasedown
          summary: A quorate replica cannot use its database.
          description: >-
            {{ $labels.instance }} cannot lead a shard. If this affects all replicas, nothing is repaired.

      - alert: QuorateDatabaseNotDurable
        expr: quorate_database_durable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedatabasenotdurable
          summary: PostgreSQL does not provide the configured durability.
          description: >-
            quorate refuses to write, so nothing is repaired. `quorate replicas` names the setting.

      - alert: QuorateShardHasNoLeader
        expr: max without (instance, pod) (quorate_shard_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateshardhasnoleader
          summary: No replica leads a shard, so its clusters are not repaired.
          description: >-
            Shard {{ $labels.shard }} needs a replica. Run `quorate replicas`.

      - alert: QuorateNoStandby
        expr: max without (instance, pod) (quorate_replicas_standby) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratenostandby
          summary: No replica could take over from a failed leader.
          description: >-
            Run at least one more replica than there are shards.

      - alert: QuorateLeaderFlapping
        expr: max without (instance, pod) (changes(quorate_shard_epoch[30m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateleaderflapping
          summary: A shard keeps changing its leader.
          description: >-
            Each takeover of shard {{ $labels.shard }} restarts grace periods and delays repairs.

      - alert: QuorateConfigurationDrift
        expr: max without (instance, pod) (quorate_replicas_drifted) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateconfigurationdrift
          summary: The replicas have different inventories or rules.
          description: >-
            A failover would change how clusters are repaired. `quorate replicas` shows which replica differs.

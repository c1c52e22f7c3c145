# Alerts that quorate answers, and alerts about quorate itself.
#
# The etcd names and expressions are those of the etcd mixin, grouped `without (instance, pod)`: a rule that keeps
# `pod` puts every member into a group of its own and calls one dead pod "insufficient members". quorate refuses
# to act on an alert that carries `pod` for this reason. etcdMembersDown filters its first half before the `or`:
# a 0 there would hide the second half, which is there for members that are no longer scraped at all.
# Every alert has the label `cluster` where the series that it rests on have one.
# An alert is a hint. Whether quorum is lost is asked of the members before anything is done.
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
            {{ $labels.job }}: {{ $value }} member(s) are down. With a majority left nothing is lost: repair the
            member or its host. `quorate clusters` shows who is missing.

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
            {{ $labels.job }}: only {{ $value }} member(s) answer. Try to bring the others back with their data
            first; restart no member that still runs. `quorate incidents` shows what quorate knows and waits for.

      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#etcdnoleader
          summary: An etcd member has no leader.
          description: >-
            {{ $labels.job }}: {{ $labels.instance }} sees no leader. One member alone is cut off from a healthy
            cluster; all of them together have lost the quorum, or cannot reach each other's peer ports. `quorate
            incidents` names what was found out.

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
          summary: An etcd cluster changes its leader again and again.
          description: >-
            {{ $labels.job }}: {{ $value | humanize }} leader changes within 15 minutes. Each stops all writes for a
            second. Slow disks, a busy host or a bad network are the usual causes; `quorate incidents` names what was
            found out.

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
          summary: An etcd member's database is nearly as large as its quota.
          description: >-
            {{ $labels.job }}: the database of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its quota.
            When it is full the whole cluster refuses writes. Compact, then defragment one member after the other; find
            out who writes so much, or raise --quota-backend-bytes.

  - name: quorate
    rules:
      # Fires always, for each cluster that is scraped here. Routed to quorate it proves that alerts arrive; QuorateDeaf and
      # QuorateClusterDeaf are its other half.
      - alert: QuorateHeartbeat
        expr: group by (cluster) (up{job=~".*etcd.*|apiserver"}) or on () vector(1)
        labels: {severity: none}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateheartbeat
          summary: Fires always, so that quorate can tell silence from deafness.
          description: >-
            Route it to quorate's webhook with a repeat_interval of 5m or less, and to nobody's pager.

      - alert: QuorateRunParked
        expr: quorate_runs_waiting{state="parked"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterunparked
          summary: A repair has stopped half way and waits for a person.
          description: >-
            {{ $labels.cluster }}: `quorate runs --state parked` names the run, `quorate runs RUN` shows
            the step, what it said, and whether the point of no return was passed. Set right what the message asks
            for, then `quorate resume RUN --reason '…'`. `quorate abandon RUN --reason '…'` gives the run up: before the
            point of no return everything is taken back (the members' data goes home, the members are started);
            after it only finalizers run. Whoever rebuilt the cluster by hand looks at `quorate runs RUN` first, and
            does not abandon a run that has not passed its point of no return before the old members' data is moved
            away: old members would start beside the rebuilt ones. Start no second repair.

      - alert: QuorateRepairHeld
        expr: quorate_cluster_warnings{about="held"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterepairheld
          summary: An etcd cluster has no quorum, and a parked repair keeps quorate from bringing it back.
          description: >-
            {{ $labels.cluster }} stays down until somebody ends that run: quorate could not take it back by itself, or a
            person began it. `quorate clusters {{ $labels.cluster }}` names it and gives the command. The repair of the
            quorum follows by itself.

      - alert: QuorateApprovalWaiting
        expr: quorate_runs_waiting{state="awaiting_approval"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateapprovalwaiting
          summary: A repair waits for approval; the cluster is down until someone decides.
          description: >-
            {{ $labels.cluster }}: `quorate runs` names the run, `quorate runs RUN` shows the evidence, the survivor,
            the expected loss and the exact commands. Ask first whether a lost member can come back with its data.
            Then `quorate approve RUN --reason '…'` or `quorate deny RUN --reason '…'`: the offer has a time limit.

      # No run has begun yet, so QuorateApprovalWaiting is silent.
      - alert: QuorateAsks
        expr: quorate_incidents_blocked{reason!~"capability|version|own_store"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateasks
          summary: A fault is confirmed, and quorate begins no repair without a person's word.
          description: >-
            {{ $labels.cluster }}, {{ $labels.response }}: {{ $labels.reason }}. `quorate why {{ $labels.cluster }}` says what
            has to be weighed, and gives the command.

      - alert: QuorateCannotRepair
        expr: quorate_incidents_blocked{reason=~"capability|version|own_store"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecannotrepair
          summary: A fault is confirmed, and something is missing that its repair needs.
          description: >-
            {{ $labels.cluster }}, {{ $labels.response }}: {{ $labels.reason }}. `quorate why {{ $labels.cluster }}` names it;
            the repair begins by itself once it is there.

      # What is not taken is tried again each minute.
      - alert: QuorateNoticesFail
        expr: increase(quorate_notices_failed_total[3m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratenoticesfail
          summary: quorate has something to tell a person, and a channel does not take it.
          description: >-
            {{ $labels.cluster }}, {{ $labels.channel }}. `quorate why {{ $labels.cluster }}` says what is the matter, and
            quorate's log why the channel refuses.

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
        expr: quorate_incidents_escalated > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateescalated
          summary: quorate has given up on an incident, and leaves it to a person.
          description: >-
            {{ $labels.cluster }}, {{ $labels.response }}: `quorate why {{ $labels.cluster }}` says what was tried, and what
            is in the way.

      - alert: QuorateDataLossOpen
        expr: quorate_data_loss_possible > 0
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedatalossopen
          summary: A repair may have lost writes, and nobody has acknowledged it.
          description: >-
            {{ $labels.cluster }}: `quorate losses` gives the bounds in revisions and the time they span, and names the
            clients to restart: they may go on with what is lost. Tell those who own the data, check what was written in
            that time, then `quorate ack LOSS --reason '…'`. Until then quorate makes no further repair that could lose data.

      - alert: QuorateWatchFinding
        expr: quorate_watch_findings{kind!="marks"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratewatchfinding
          summary: After a rebuild, something is not as it was proven.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` says what was found. Kind zombies: old
            members are back with their old data; the rebuilt cluster is not harmed, but clients may reach them:
            stop them and this ends. Move their data aside and keep it: it may hold what counts as lost. Kind proof:
            the members do not hold the same, or could not be compared again: stop clients, compare by hand; it is
            proven once, so silence this then.

      - alert: QuorateMarksLeft
        expr: quorate_watch_findings{kind="marks"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratemarksleft
          summary: A cordon, a taint or the pause of another healer outlives its repair.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` names the run. quorate takes it off by itself
            while an API server answers, no run is open, and the cluster is neither paused nor only observed. If all that
            is so, its log says why it is refused.

      - alert: QuorateClusterStopped
        expr: quorate_cluster_stopped > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateclusterstopped
          summary: quorate does not work on a cluster any more; a lost quorum there would not be answered.
          description: >-
            {{ $labels.cluster }}: a fault of quorate's own stopped its work on this cluster alone. Restart quorate: it
            goes on from its journal. `quorate clusters {{ $labels.cluster }}` says why it stopped; please report that.

      - alert: QuorateReloadRefused
        expr: |
          group by (cluster, job, instance) (quorate_cluster_verdict) and on (job, instance) quorate_config_last_reload_successful == 0
          or on (job, instance)
          quorate_config_last_reload_successful == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratereloadrefused
          summary: quorate works by an older configuration than its files have, and would not start again.
          description: >-
            No change since is in force: no mode, no maintenance window, no token. `quorate check` says what is wrong.

      # Once for each cluster that this quorate watches, so that whoever counts on it is told; without a cluster where it has none.
      - alert: QuorateStoreFails
        expr: |
          group by (cluster, job, instance) (quorate_cluster_verdict) and on (job, instance) quorate_store_healthy == 0
          or on (job, instance)
          quorate_store_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratestorefails
          summary: quorate cannot write its journal; alerts are refused and nothing is repaired.
          description: >-
            The disk of quorate's store is full, fails or does not answer; its log says which. It goes on by itself once
            the disk takes writes again.

      # That no alert ever arrived is said by `quorate doctor` alone: it is so for every cluster that was always well.
      - alert: QuorateNotCapable
        expr: quorate_capability_ok{what!="alerts"} == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratenotcapable
          summary: A repair of an etcd cluster would fail tonight; something that it needs is missing.
          description: >-
            {{ $labels.cluster }}, {{ $labels.what }}: `quorate doctor {{ $labels.cluster }}` tries everything again now
            and says for each thing that is not well what to do.

      - alert: QuorateSplit
        expr: quorate_cluster_warnings{about="split"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratesplit
          summary: Members of two etcd clusters have a leader each, and clients may write to both.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` says who leads whom. Stop the members of the
            one that is not to live, and keep their data.

      - alert: QuorateCannotRead
        expr: quorate_cluster_warnings{about=~"unread|refused"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecannotread
          summary: quorate cannot read an etcd cluster or a member of it; a lost quorum would not be answered.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` says who refuses quorate or does not answer,
            and what to mend: mostly a certificate, a user or a URL of quorate's own.

      - alert: QuorateVantageDenied
        expr: quorate_cluster_warnings{about="vantage"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratevantagedenied
          summary: quorate looks for a member in the wrong place; a lost quorum would wait for a person.
          description: >-
            {{ $labels.cluster }}: a member serves, and its host, its metrics URL or Prometheus says that it does not.
            What is said from there counts for nothing until that is mended. `quorate clusters {{ $labels.cluster }}`
            names the member and what to look at: mostly `host`, `service` or `data_dir` in quorate's inventory.

      - alert: QuorateDiverged
        expr: quorate_cluster_warnings{about="diverged"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratediverged
          summary: Members of one etcd cluster hold different data; what a client reads depends on whom it asks.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` names the member. Save a snapshot of each
            member before any is replaced.

      - alert: QuorateForceNewCluster
        expr: quorate_cluster_warnings{about="force_new_cluster"} > 0
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateforcenewcluster
          summary: An etcd member runs with --force-new-cluster; its next start breaks the cluster up.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` names the member and where the flag is.
            Take it out of there before the member is started again; the running process needs no restart.

      - alert: QuorateCertificateExpires
        expr: quorate_cluster_warnings{about="certificate"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratecertificateexpires
          summary: A certificate that an etcd cluster rests on expires soon, or has.
          description: >-
            {{ $labels.cluster }}: `quorate clusters {{ $labels.cluster }}` names it and its end. With expired peer
            certificates members that restart find no leader; with an expired one of quorate's no member answers it.

      - alert: QuorateRepairLeftovers
        expr: quorate_repair_leftovers > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoraterepairleftovers
          summary: A repair was given up past its point of no return, and the cluster is not whole yet.
          description: >-
            {{ $labels.cluster }}: {{ $value }} thing(s) are left to be done by hand. `quorate runs` names the run that
            was given up, `quorate runs RUN` lists what is left and the commands that end it. This ends by itself once
            all members of the inventory are healthy voters.

      - alert: QuorateBackupOld
        expr: |
          time() - quorate_schedule_last_success_timestamp_seconds{playbook="etcd-backup"}
          > 2 * quorate_schedule_interval_seconds
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratebackupold
          summary: The last backup of an etcd cluster is older than two turns of its schedule, or there is none.
          description: >-
            {{ $labels.cluster }}: `quorate runs` shows the last tries and why they failed. None is made while the cluster is
            paused or being repaired, or has no quorum.

      - alert: QuorateDrillFailed
        expr: quorate_schedule_failed{playbook="etcd-drill"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quoratedrillfailed
          summary: The rehearsal of a rebuild has failed, and so might a rebuild.
          description: >-
            {{ $labels.cluster }}: it failed at the step {{ $labels.step }}. `quorate runs` names the run, which says what was in
            the way.

      # Likewise. A quorate that is gone names no clusters: they are those of its last scrapes, and then those of this alert.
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
          summary: quorate hears nothing, or is not there; a lost quorum would not be answered.
          description: >-
            No alert has reached quorate for 15 minutes although QuorateHeartbeat fires always, or quorate is not
            scraped. Ask `/-/ready` of quorate, then look in Alertmanager for failed notifications to its webhook
            (alertmanager_notifications_failed_total) and for a silence or route that holds the heartbeat back.

      # Only of clusters whose heartbeat has arrived within a week: a restart of quorate forgets the last one.
      - alert: QuorateClusterDeaf
        expr: |
          time() - max by (cluster) (max_over_time(quorate_last_heartbeat_timestamp_seconds[7d])) > 900
          and on (cluster)
          quorate_cluster_verdict
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook_url: file:///usr/share/doc/quorate/docs/runbooks.md#quorateclusterdeaf
          summary: The alerts of one cluster do not reach quorate any more; a lost quorum there would not be answered.
          description: >-
            {{ $labels.cluster }}: its QuorateHeartbeat has not arrived for 15 minutes. Look at its Prometheus,
            its Alertmanager and the route to quorate.

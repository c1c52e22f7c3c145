# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-acts
  description: Old revisions fill the quota. After the repair, clients can write again.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 5s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 5m, write: 1}
  expect:
    - {by: 5m, run: succeeded, playbook: etcd-free-space}
    - {at: 5m, state: {size(etcd.alarms): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
  expect:
    - {at: 15s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 15s, state: {etcd.full: nothing}}
    - {at: 25s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}, status: resolved}}
  expect:
    - {at: 10s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}, copies: 500}}
  expect:
    - {at: 1m30s, incidents: 1, runs: 1, playbook: etcd-free-space}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-paused
  description: No repair starts while the cluster is paused.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: etcd-free-space}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 2m, state: {etcd.full: history}}
  expect:
    - {by: 1m59s, run: succeeded}
    - {from: 2m, by: 5m30s, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-gives-up
  description: A repair that keeps failing is retried with backoff, then escalated.
spec:
  response: etcd-no-space
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 0s, fail: {action: etcd.compact}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-statefulset
  description: The free disk space of pods is unknown, so the repair requests approval in auto mode too.
spec:
  response: etcd-no-space
  cluster: {mode: auto, etcd: {layout: statefulset}}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 2m, approve: true}
    - {at: 5m, write: 1}
  expect:
    - {at: 1m50s, run: awaiting_approval, playbook: etcd-free-space}
    - {by: 5m, run: succeeded}

# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-defragments
  description: Free pages are released after approval, also in auto mode.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: pages}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseHighFragmentationRatio}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 30s, decision: wait, reason: grace}
    - {at: 2m50s, run: awaiting_approval, playbook: etcd-defragment}
    - by: 6m
      run: succeeded
      steps: [ask, all_follow, live, disk, disk_enough, quiet, defragment, follows, move,
              defragment_last, follows_again, writable]
    - {at: 7m, state: {size(etcd.fragmented): 0}}
    - {by: 10m, incident: closed, outcome: recovered}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-statefulset
  description: Defragmenting needs no access to the hosts.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto, etcd: {layout: statefulset}}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: pages}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseHighFragmentationRatio}}}
    - {at: 3m, approve: true}
  expect:
    - {by: 6m, run: succeeded, playbook: etcd-defragment}
    - {at: 7m, state: {size(etcd.fragmented): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-compacts
  description: History near the quota is compacted.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: history}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseNearQuota}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m50s, run: awaiting_approval, playbook: etcd-compact}
    - by: 6m
      run: succeeded
      steps: [space, keys, is_history, ask, spare, compact, kept, live, fits,
              disk, disk_enough, quiet, defragment, follows, move,
              defragment_last, follows_again, writable]
    - {at: 7m, state: {size(etcd.near_quota): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-live-keys
  description: Live keys near the quota are not compacted, and an operator is paged.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: keys}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseNearQuota}}}
  expect:
    - {by: 3m, run: failed, playbook: etcd-compact}
    - {by: 10m, decision: wait, reason: backoff}
    - {by: 1h30m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseHighFragmentationRatio}}}
  expect:
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-member-down
  description: Nothing is defragmented while a voter is down.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: pages, etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseHighFragmentationRatio}}}
  expect:
    - {at: 10m, decision: skip, reason: not_confirmed, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-database-bloated-cooldown
  description: A database that grows again soon after a repair waits for the cooldown.
spec:
  response: etcd-database-bloated
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.nearly_full: pages}}
    - {at: 0s, alert: {labels: {alertname: etcdDatabaseHighFragmentationRatio}}}
    - {at: 3m, approve: true}
    - {at: 10m, state: {etcd.nearly_full: pages}}
  expect:
    - {by: 6m, run: succeeded}
    - {from: 10m, by: 15m, decision: wait, reason: cooldown, runs: 1}

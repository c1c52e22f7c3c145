# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-slow-leader-moves
  description: The leadership goes to the voter with a fast disk, after approval.
spec:
  response: etcd-slow-leader
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.slow_disks: {m1: true, m2: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdHighFsyncDurations}}}
    - {at: 4m, approve: true}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {at: 3m50s, run: awaiting_approval, playbook: etcd-move-leader}
    - {by: 6m, run: succeeded, steps: [ask, has_target, move]}
    - {at: 7m, state: {'etcd.leaders[0]': m3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-slow-leader-once-an-hour
  description: If the new leader becomes slow too, the leadership stays for an hour.
spec:
  response: etcd-slow-leader
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.slow_disks: {m1: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdHighFsyncDurations}}}
    - {at: 4m, approve: true}
    - {at: 10m, state: {etcd.slow_disks: {m2: true}}}
  expect:
    - {by: 6m, run: succeeded}
    - {at: 1h, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-slow-leader-all-slow
  description: If every disk is slow, quorate only reports the latencies.
spec:
  response: etcd-slow-leader
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.slow_disks: {m1: true, m2: true, m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdHighFsyncDurations}}}
  expect:
    - {by: 5m, run: succeeded, playbook: etcd-compare-disks, steps: [latency, no_target, report]}
    - {at: 6m, reason: no_playbook, runs: 1, state: {'etcd.leaders[0]': m1}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-slow-leader-moves-after-diagnosis
  description: The diagnosis starts no cooldown, so a move is proposed as soon as a disk is fast again.
spec:
  response: etcd-slow-leader
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.slow_disks: {m1: true, m2: true, m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdHighFsyncDurations}}}
    - {at: 6m, state: {etcd.slow_disks: {m3: false}}}
  expect:
    - {by: 5m, run: succeeded, playbook: etcd-compare-disks}
    - {at: 10m, run: awaiting_approval, playbook: etcd-move-leader, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-slow-leader-slow-follower
  description: A slow follower starts no repair.
spec:
  response: etcd-slow-leader
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.slow_disks: {m2: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdHighFsyncDurations}}}
  expect:
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}

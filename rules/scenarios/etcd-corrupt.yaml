# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-acts
  description: A corrupt follower is replaced, after an approval even in auto mode. Clients can then write again.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.corrupt: {m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
    - {at: 2m, approve: true}
    - {at: 5m, write: 1}
  expect:
    - {at: 1m59s, run: awaiting_approval, playbook: etcd-replace-corrupt-member}
    - by: 5m
      run: succeeded
      steps: [alarmed, all_follow, corrupt, ask, remove, hold_also, stop, old_data, promote, compare, verify, disarm, accepts_writes]
    - {at: 5m, state: {size(etcd.alarms): 0, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-leader
  description: A corrupt leader in a static pod hands the leadership to the majority before it is removed.
spec:
  response: etcd-corrupt
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {etcd.corrupt: {m1: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
    - {at: 2m, approve: true}
  expect:
    - by: 5m
      run: succeeded
      steps: [ask, corrupt_leader, majority_leads, majority_snapshot, remove, own_manifest, promote, disarm]
    - {at: 5m, state: {size(etcd.alarms): 0, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-false-alarm
  description: If all voters agree, the alarm is disarmed after an approval.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.corrupt: {m3: false}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
    - {at: 2m, approve: true}
    - {at: 5m, write: 1}
  expect:
    - {at: 1m59s, run: awaiting_approval, state: {size(etcd.alarms): 1, size(etcd.voters): 3}}
    - {by: 5m, run: succeeded, steps: [corrupt, disarm]}
    - {at: 5m, state: {size(etcd.alarms): 0, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-no-majority
  description: If no majority agrees, nothing is changed and the incident is escalated.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.corrupt: {m2: true, m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
  expect:
    - {by: 30m, decision: escalate, reason: attempts}
    - {at: 30m, state: {size(etcd.alarms): 1, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-failed-join
  description: If the member cannot join again, the run parks and the alarm stays raised.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.corrupt: {m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
    - {at: 0s, fail: {action: host.service.start}}
    - {at: 2m, approve: true}
  expect:
    - {by: 10m, run: parked, steps: [learner_host]}
    - {at: 10m, state: {size(etcd.alarms): 1, size(etcd.voters): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
  expect:
    - {at: 15s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-corrupt-paused
  description: No repair starts while the cluster is paused.
spec:
  response: etcd-corrupt
  cluster: {mode: auto}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {etcd.corrupt: {m3: true}}}
    - {at: 0s, alert: {labels: {alertname: etcdCorruptAlarm}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, run: awaiting_approval, playbook: etcd-replace-corrupt-member}

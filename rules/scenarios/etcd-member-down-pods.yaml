# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: lost-pod-is-replaced
  description: A pod that has lost its volume is replaced after approval, even in auto mode.
spec:
  response: etcd-member-down
  cluster: {mode: auto, etcd: {layout: statefulset, members: [m1, m2, m3]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 6m, approve: true}
  expect:
    - {at: 5m, run: awaiting_approval, playbook: etcd-replace-pod}
    - by: 10m
      run: succeeded
      steps: [claim, others, set, ask, still_lost, others_now, set_now, listed, hold, gitops, stop, retire, remove, open,
              old_data, join, led, again, joined, compare]
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: learner-pod-joins-again
  description: A pod that was left as a learner joins again after approval, and is not promoted unasked.
spec:
  response: etcd-member-down
  cluster: {mode: auto, etcd: {layout: statefulset, members: [m1, m2, m3]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: learner}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 6m, approve: true}
  expect:
    - {at: 5m, run: awaiting_approval, playbook: etcd-rejoin-pod}
    - by: 10m
      run: succeeded
      steps: [claim, others, set, missing, ask, still_missing, others_now, set_now, listed, hold, gitops, stop, retire,
              remove, open, old_data, kept, join, led, again, joined, compare]
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: removed-pod-stays-out
  description: A pod whose member an operator has removed is not added back.
spec:
  response: etcd-member-down
  cluster: {mode: auto, etcd: {layout: statefulset, members: [m1, m2, m3]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: removed}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {by: 5m, decision: skip, reason: removed}
    - {at: 15m, runs: 0, state: {size(etcd.voters): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: pods-get-no-host-repair
  description: A pod that has exited or hangs is left to its kubelet.
spec:
  response: etcd-member-down
  cluster: {mode: auto, etcd: {layout: statefulset, members: [m1, m2, m3, m4, m5]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {by: 5m, reason: no_playbook}
    - {at: 10m, runs: 0}

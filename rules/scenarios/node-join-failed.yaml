# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-acts
  description: The join of a node that never became ready is reverted after approval.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m, run: awaiting_approval, playbook: node-join-revert}
    - {by: 10m, run: succeeded}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-gives-up
  description: A repair that keeps failing is proposed again with backoff, then escalated.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 0s, fail: {action: kubernetes.node}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 90m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 1m, state: {nodes: {n4: ready}}}
    - {at: 1m55s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}, status: resolved}}
  expect:
    - {at: 40s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}, copies: 500}}
  expect:
    - {at: 3m, incidents: 1, runs: 1, playbook: node-join-revert}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-join-failed-paused
  description: No repair starts while the cluster is paused.
spec:
  response: node-join-failed
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: node-join-revert}

# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-start-members
  description: Two stopped members are started although no alert arrives.
spec:
  response: etcd-quorum-lost
  cluster: {triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
  expect:
    - {at: 55s, runs: 0}
    - {by: 90s, run: succeeded, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-need-their-trigger
  description: Without the trigger, only an alert opens an incident.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
  expect:
    - {at: 5m, incidents: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-then-alert
  description: An alert joins the incident that probes have opened.
spec:
  response: etcd-member-down
  cluster: {triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 4m, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {by: 210s, run: awaiting_approval, playbook: etcd-start-members}
    - {at: 5m, incidents: 1, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-only
  description: Without the alerts trigger, a false alert opens nothing.
spec:
  response: etcd-quorum-lost
  cluster: {triggers: [probes]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 1m, incidents: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-ignore-rolling-restart
  description: Each member is down for two minutes in turn, and nothing starts.
spec:
  response: etcd-member-down
  cluster: {mode: auto, triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m1: stopped}}}
    - {at: 2m, state: {etcd.members: {m1: up, m2: stopped}}}
    - {at: 4m, state: {etcd.members: {m2: up, m3: stopped}}}
    - {at: 6m, state: {etcd.members: {m3: up}}}
  expect:
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-respect-silenced-alert
  description: A silenced alert holds the incident that probes have opened.
spec:
  response: etcd-quorum-lost
  cluster: {triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 20s, alert: {labels: {alertname: etcdInsufficientMembers}, status: silenced}}
  expect:
    - {at: 5m, runs: 0, reason: silenced}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-free-space
  description: A full database leads to a request within a minute.
spec:
  response: etcd-no-space
  cluster: {triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 2m, approve: true}
  expect:
    - {by: 1m, run: awaiting_approval}
    - {by: 5m, run: succeeded, playbook: etcd-free-space}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-start-member-beside-unknown
  description: One member has stopped and nothing is known of another. The stopped one is started, and nothing is rebuilt.
spec:
  response: etcd-leaderless
  cluster: {mode: auto, triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: unknown}}}
  expect:
    - {by: 2m, run: succeeded, playbook: etcd-start-members}
    - {at: 2m, response: etcd-quorum-lost, incidents: 0, state: {etcd.verdict: degraded}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-save-survivor
  description: A survivor without a leader is saved although no second source confirms that the others are down.
spec:
  response: etcd-leaderless
  cluster: {triggers: [alerts, probes], etcd: {layout: endpoints}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: unknown, m3: unknown}}}
  expect:
    - {by: 1m, run: succeeded, playbook: etcd-save-survivor}
    - {at: 10m, runs: 1, state: {etcd.verdict: unknown}}
    - {by: 11m, run: succeeded, playbook: etcd-leaderless}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-restart-kubelet
  description: A node that is not ready is repaired without an alert. A cordoned one is left alone.
spec:
  response: node-not-ready
  cluster: {mode: auto, triggers: [alerts, probes], nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n5: cordoned}}}
    - {at: 1s, state: {nodes: {n4: not_ready, n5: not_ready}}}
  expect:
    - {by: 4m, node: n4, run: succeeded, playbook: node-restart-kubelet}
    - {at: 5m, node: n5, incidents: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: probes-see-node-condition
  description: A ready node with a kernel deadlock leads to a request without an alert.
spec:
  response: node-problem
  cluster: {triggers: [alerts, probes], nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {conditions: {n4: {KernelDeadlock: true}}}}
  expect:
    - {by: 5m, run: awaiting_approval, playbook: node-reboot}

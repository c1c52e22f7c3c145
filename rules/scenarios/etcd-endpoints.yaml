# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-no-space-endpoints
  description: A cluster with only endpoints fills its quota. After approval, clients can write again.
spec:
  response: etcd-no-space
  cluster: {mode: propose, etcd: {layout: endpoints}}
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 5s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 3m, approve: true}
    - {at: 6m, write: 1}
  expect:
    - {at: 2m, run: awaiting_approval}
    - {by: 6m, run: succeeded, playbook: etcd-free-space}
    - {at: 6m, state: {size(etcd.alarms): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-endpoints
  description: A member of a cluster with only endpoints is down. No repair applies, and its data is not reported lost.
spec:
  response: etcd-member-down
  cluster: {mode: auto, etcd: {layout: endpoints}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {by: 10m, decision: skip, reason: no_playbook}
    - {at: 10m, runs: 0, state: {etcd.verdict: degraded, size(etcd.lost): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-endpoints
  description: With only endpoints, the members are remembered across a restart, and none counts as permanently lost.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, etcd: {layout: endpoints}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 30s, restart: true}
  expect:
    - {by: 5m, playbook: etcd-save-survivor, steps: [save, not_repaired]}
    - {at: 5m, state: {etcd.verdict: lost, size(etcd.down): 2, size(etcd.lost): 0}}

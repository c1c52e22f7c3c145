# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-acts
  description: A member that has exited is started.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 2m, decision: wait, reason: grace}
    - {by: 10m, run: succeeded, playbook: etcd-start-members}
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, response: etcd-quorum-lost, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-restarts
  description: A member that hangs is restarted.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 2m, decision: wait, reason: grace}
    - {by: 10m, run: succeeded, playbook: etcd-restart-member}
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, response: etcd-quorum-lost, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-replaces
  description: A member that has lost its disk is replaced.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 2m, decision: wait, reason: grace}
    - {by: 10m, run: succeeded, playbook: etcd-replace-member}
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, response: etcd-quorum-lost, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-promotes
  description: A learner that was left unpromoted is promoted.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: learner}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 2m, decision: wait, reason: grace}
    - {by: 10m, run: succeeded, playbook: etcd-promote-member}
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, response: etcd-quorum-lost, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-rejoins
  description: A member that was added but never started joins on an empty directory.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: added}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 2m, decision: wait, reason: grace}
    - {by: 10m, run: succeeded, playbook: etcd-rejoin-member}
    - {at: 10m, runs: 1, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, response: etcd-quorum-lost, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-keeps-removed-out
  description: A member that an operator has removed is not added back.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: removed}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {by: 5m, decision: skip, reason: removed}
    - {at: 1h, runs: 0, state: {size(etcd.voters): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - {at: 1m30s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 1m30s, state: {etcd.members: {m3: up}}}
    - {at: 2m55s, alert: {labels: {alertname: etcdMembersDown}, status: resolved}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: etcdMembersDown}, copies: 500}}
  expect:
    - {at: 4m, incidents: 1, runs: 1, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-paused
  description: No repair starts while the cluster is paused.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m30s, state: {etcd.members: {m3: stopped}}}
  expect:
    - {by: 4m29s, run: succeeded}
    - {from: 4m30s, by: 8m, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-gives-up
  description: A repair that keeps failing is retried with backoff, then escalated.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 0s, fail: {action: host.service.start}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-powers-on
  description: A member's host that is off is switched on, but only after approval.
spec:
  response: etcd-member-down
  cluster: {mode: auto, power: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {machines: {m3: powered_off}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m30s, run: awaiting_approval, playbook: etcd-power-on}
    - {by: 8m, run: succeeded, playbook: etcd-power-on}
    - {at: 8m, runs: 1, state: {etcd.verdict: healthy}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-power-cycles
  description: A member's host that hangs is switched off and on after approval.
spec:
  response: etcd-member-down
  cluster: {mode: auto, power: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {machines: {m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m30s, run: awaiting_approval, playbook: etcd-power-cycle}
    - {by: 8m, run: succeeded, playbook: etcd-power-cycle}
    - {at: 8m, runs: 1, state: {etcd.verdict: healthy}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-member-down-damaged
  description: A member cannot start because its WAL is damaged. It is replaced after approval, also in auto mode.
spec:
  response: etcd-member-down
  cluster: {mode: auto, triggers: [alerts, probes]}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}, etcd.damaged: {m3: true}}}
    - {at: 6m, approve: true}
  expect:
    - {by: 5m, run: awaiting_approval, playbook: etcd-replace-member}
    - {by: 10m, run: succeeded, playbook: etcd-replace-member}
    - {at: 12m, runs: 2, state: {etcd.verdict: healthy}}

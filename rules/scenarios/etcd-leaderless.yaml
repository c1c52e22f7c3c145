# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-acts
  description: Running members that cannot reach each other are diagnosed, not rebuilt.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
  expect:
    - {by: 2m, run: succeeded, playbook: etcd-leaderless}
    - {at: 5m, response: etcd-quorum-lost, runs: 0, state: {etcd.verdict: leaderless_alive}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}}}
  expect:
    - {at: 10s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 10s, state: {etcd.partitioned: false}}
    - {at: 15s, alert: {labels: {alertname: etcdNoLeader}, status: resolved}}
  expect:
    - {at: 6s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: etcdNoLeader}, copies: 500}}
  expect:
    - {at: 1m20s, incidents: 1, runs: 1, playbook: etcd-leaderless}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-paused
  description: No repair starts while the cluster is paused.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: etcd-leaderless}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 1m50s, state: {etcd.partitioned: true}}
  expect:
    - {by: 1m49s, run: succeeded}
    - {from: 1m50s, by: 5m20s, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-gives-up
  description: A repair that keeps failing is retried with backoff, then escalated.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 0s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 0s, fail: {action: etcd.diagnose}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-starts-beside-one-that-hangs
  description: Two of three members run without a leader. In propose mode, the third is started after approval.
spec:
  response: etcd-leaderless
  cluster: {mode: propose}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: hung, m3: stopped}}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 1m, approve: true}
  expect:
    - {at: 50s, run: awaiting_approval, state: {etcd.verdict: leaderless_alive}}
    - {by: 2m, run: succeeded, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-looks-where-a-start-fails
  description: If the stopped member cannot be started, the cluster is diagnosed.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: hung, m3: stopped}}}
    - {at: 0s, fail: {action: host.service.start}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
  expect:
    - {by: 3m, run: succeeded, playbook: etcd-leaderless, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-hung-majority
  description: Two of three members hang. They are diagnosed, and restarted after approval, also in auto mode.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: hung, m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 2m, approve: true}
  expect:
    - {at: 1m50s, run: awaiting_approval, playbook: etcd-restart-majority}
    - by: 3m
      playbook: etcd-restart-majority
      run: succeeded
      steps: [unit, not_masked, enough, ask, state, kill, start, restarted, quorum, following]
    - {at: 3m, state: {etcd.verdict: healthy}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-all-hang
  description: Every member hangs, so none reports the missing leader. The first to restart finds no quorum.
spec:
  response: etcd-leaderless
  cluster: {mode: propose}
  timeline:
    - {at: 0s, state: {etcd.members: {m1: hung, m2: hung, m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 2m, approve: true}
  expect:
    - {by: 3m, run: succeeded, playbook: etcd-restart-majority}
    - {at: 3m, state: {etcd.verdict: healthy}}

# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-leaderless-acts
  description: All members live and do not reach one another; the cause is looked for, and nothing is rebuilt.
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
  description: An alert that the probes contradict is waited out, and nothing is done.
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
  description: It is over before the grace is, and nothing is done.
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
  description: Five hundred alerts, and all of them again, are one incident and one run.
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
  description: Nothing is done while a person has paused the cluster.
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
  description: The same fault soon after a repair is not repaired at once.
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
  description: A repair that keeps failing is tried later each time, and then left to a person.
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
  description: Two of three live and elect nobody; the third is started, after a yes where the cluster proposes.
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
  description: Where the member that has ended cannot be started, the cause is looked for.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: hung, m3: stopped}}}
    - {at: 0s, fail: {action: host.service.start}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
  expect:
    - {by: 3m, run: succeeded, playbook: etcd-leaderless, runs: 2}

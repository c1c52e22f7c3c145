# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-acts
  description: All API servers are down while etcd is healthy, and are restarted.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 5s, alert: {labels: {alertname: KubeAPIDown}}}
  expect:
    - {by: 10m, run: succeeded, playbook: api-server-restart}
    - {at: 10m, state: {api.verdict: up}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}}}
    - {at: 1m, state: {control_planes: {m1: up, m2: up}}}
    - {at: 1m55s, alert: {labels: {alertname: KubeAPIDown}, status: resolved}}
  expect:
    - {at: 40s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: KubeAPIDown}, copies: 500}}
  expect:
    - {at: 3m, incidents: 1, runs: 1, playbook: api-server-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-paused
  description: No repair starts while the cluster is paused.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: api-server-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}}}
    - {at: 3m30s, state: {control_planes: {m1: stopped, m2: stopped}}}
  expect:
    - {by: 3m29s, run: succeeded}
    - {from: 3m30s, by: 7m, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-down-gives-up
  description: A repair that keeps failing is retried with backoff, then escalated.
spec:
  response: api-server-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIDown}}}
    - {at: 0s, fail: {action: host.service.diagnose}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}

# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-acts
  description: One of two API servers exits and is restarted.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 5s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
  expect:
    - {by: 10m, run: succeeded, playbook: api-server-restart}
    - {at: 10m, response: api-server-down, runs: 0, state: {api.verdict: up}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
    - {at: 1m, state: {control_planes: {m2: up}}}
    - {at: 1m55s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}, status: resolved}}
  expect:
    - {at: 40s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}, copies: 500}}
  expect:
    - {at: 3m, incidents: 1, runs: 1, playbook: api-server-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-paused
  description: No repair starts while the cluster is paused.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: api-server-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
    - {at: 3m30s, state: {control_planes: {m2: stopped}}}
  expect:
    - {by: 3m29s, run: succeeded}
    - {from: 3m30s, by: 7m, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-degraded-gives-up
  description: A repair that keeps failing is retried with backoff, then escalated.
spec:
  response: api-server-degraded
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m2: stopped}}}
    - {at: 0s, alert: {labels: {alertname: KubeAPIInstanceUnreachable}}}
    - {at: 0s, fail: {action: host.service.diagnose}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}

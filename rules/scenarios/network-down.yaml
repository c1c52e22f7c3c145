# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-acts
  description: Three of five nodes are not ready, and a restart of the pod network is proposed.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m, run: awaiting_approval, playbook: network-restart}
    - {by: 10m, run: succeeded}
    - {at: 10m, response: node-not-ready, runs: 0, state: {nodes.n4.verdict: ready}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-applies
  description: If the restart fails, applying the pinned manifest is proposed.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {network_manifest: /etc/quorate/network.yaml, network_sha256: abababababababababababababababababababababababababababababababab}}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 0s, fail: {action: kubernetes.rollout_restart}}
    - {at: 5m, approve: true}
    - {at: 10m, approve: true}
  expect:
    - {at: 9m, run: awaiting_approval, playbook: network-apply}
    - {by: 15m, run: succeeded, playbook: network-apply}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-gives-up
  description: A repair that keeps failing is proposed again with backoff, then escalated.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 0s, fail: {action: kubernetes.rollout_restart}}
    - {at: 5m, approve: true}
    - {at: 20m, approve: true}
  expect:
    - {at: 10m, decision: wait, reason: backoff}
    - {by: 50m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 1m, state: {nodes: {n3: ready, n4: ready, n5: ready}}}
    - {at: 1m55s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3, status: resolved}}
  expect:
    - {at: 40s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 500}}
  expect:
    - {at: 3m, incidents: 1, runs: 1, playbook: network-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-paused
  description: No repair starts while the cluster is paused.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: network-restart}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-down-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 2m30s, approve: true}
    - {at: 3m30s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
  expect:
    - {by: 3m29s, run: succeeded}
    - {from: 3m30s, by: 7m, decision: wait, reason: cooldown, runs: 1}

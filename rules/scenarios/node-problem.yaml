# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-diagnoses
  description: The logs of a node with lasting disk pressure are saved and reported.
spec:
  response: node-problem
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {conditions: {n4: {DiskPressure: true}}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeDiskPressure, node: n4}}}
  expect:
    - by: 3m
      playbook: node-diagnose
      run: succeeded
      steps: [logs, report]
    - {at: 5m, runs: 1, state: {nodes.n4.cordoned: false}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-diagnoses-while-observing
  description: The logs are saved in observe mode too, and no cooldown follows.
spec:
  response: node-problem
  cluster: {mode: observe, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {conditions: {n4: {DiskPressure: true}}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeDiskPressure, node: n4}}}
  expect:
    - {by: 3m, playbook: node-diagnose, run: succeeded}
    - {at: 5m, incident: confirmed, reason: no_playbook, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-reboots
  description: A ready node with a kernel deadlock is drained and rebooted after approval.
spec:
  response: node-problem
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {conditions: {n4: {KernelDeadlock: true}}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeProblem, node: n4}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m30s, run: awaiting_approval, playbook: node-reboot}
    - by: 6m
      playbook: node-reboot
      run: succeeded
      steps: [reboot_logs, drain, reboot_host, reboot_cured, reboot_uncordon]
    - {at: 6m, state: {nodes.n4.remedy: ignore, nodes.n4.cordoned: false}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-replaces
  description: With Cluster API, a machine with a fatal hardware error is replaced after approval.
spec:
  response: node-problem
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {machines: cluster-api}}
  timeline:
    - {at: 0s, state: {conditions: {n4: {CperHardwareErrorFatal: true}}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeProblem, node: n4}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m30s, run: awaiting_approval, playbook: node-replace}
    - by: 6m
      playbook: node-replace
      run: succeeded
      steps: [drain, delete]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-drains
  description: A machine that cannot be replaced is drained after approval.
spec:
  response: node-problem
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {conditions: {n4: {CperHardwareErrorFatal: true}}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeProblem, node: n4}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m30s, run: awaiting_approval, playbook: node-drain}
    - {by: 6m, run: succeeded, playbook: node-drain}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-problem-waits
  description: An alert that the node's conditions do not confirm starts no repair.
spec:
  response: node-problem
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 5s, alert: {labels: {alertname: KubeNodeProblem, node: n4}}}
  expect:
    - {at: 30s, decision: wait, reason: grace}
    - {at: 10m, incidents: 1, runs: 0}

# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-acts
  description: The kubelet of a node that is not ready is restarted.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
  expect:
    - {by: 10m, run: succeeded, playbook: node-restart-kubelet}
    - {at: 10m, state: {nodes.n4.verdict: ready, nodes.n4.cordoned: false}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-drains
  description: If restarting the kubelet fails and a reboot is denied, a drain is proposed.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 6m, deny: true}        # the reboot
    - {at: 19m, approve: true}
  expect:
    - {at: 5m, run: awaiting_approval, playbook: node-reboot}
    - {at: 18m, run: awaiting_approval, playbook: node-drain}
    - {by: 25m, run: succeeded, playbook: node-drain}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-replaces
  description: With Cluster API, replacing the machine is proposed instead of a drain.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {machines: cluster-api}}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 6m, deny: true}        # the reboot
    - {at: 19m, approve: true}
  expect:
    - {at: 18m, run: awaiting_approval, playbook: node-replace}
    - {by: 25m, run: succeeded, playbook: node-replace}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-budget
  description: No single node is repaired while three of five are not ready.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
  expect:
    - {at: 10m, reason: budget, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-gives-up
  description: Repairs that keep failing are retried with backoff, then escalated.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 5s, fail: {action: kubernetes.drain}}
    - {at: 18m, deny: true}       # the reboot
    - {at: 19m, approve: true}    # the drain
    - {at: 24m, deny: true}
    - {at: 25m, approve: true}
    - {at: 32m, deny: true}
    - {at: 33m, approve: true}
  expect:
    - {from: 19m, by: 20m, decision: wait, reason: backoff}
    - {by: 45m, decision: escalate, reason: attempts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
  expect:
    - {at: 1m, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 1m, state: {nodes: {n4: ready}}}
    - {at: 1m55s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}, status: resolved}}
  expect:
    - {at: 40s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}, copies: 500}}
  expect:
    - {at: 3m, incidents: 1, runs: 1, playbook: node-restart-kubelet}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-paused
  description: No repair starts while the cluster is paused.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: node-restart-kubelet}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-cooldown
  description: A fault that recurs soon after a repair waits for the cooldown.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 3m30s, state: {nodes: {n4: not_ready}}}
  expect:
    - {by: 3m29s, run: succeeded}
    - {from: 3m30s, by: 7m, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-twelve-nodes
  description: Twelve of forty kubelets are restarted, four at a time.
spec:
  response: node-not-ready
  cluster:
    mode: auto
    nodes: [n1, n2, n3, n4, n5, n6, n7, n8, n9, n10, n11, n12, n13, n14, n15, n16, n17, n18, n19, n20,
            n21, n22, n23, n24, n25, n26, n27, n28, n29, n30, n31, n32, n33, n34, n35, n36, n37, n38, n39, n40]
    control_planes: [m1, m2]
  timeline:
    - at: 0s
      state:
        nodes: {n11: not_ready, n12: not_ready, n13: not_ready, n14: not_ready, n15: not_ready, n16: not_ready,
                n17: not_ready, n18: not_ready, n19: not_ready, n20: not_ready, n21: not_ready, n22: not_ready}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n11}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n12}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n13}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n14}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n15}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n16}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n17}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n18}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n19}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n20}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n21}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n22}}}
  expect:
    - {at: 4m30s, incidents: 12, runs: 12}
    - {at: 4m30s, metric: 'quorate_repair_attempts_total{cluster="c1",playbook="node-restart-kubelet",outcome="succeeded"}', value: 12}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-two-dead-nodes
  description: Drains of two dead nodes are proposed together, and each is approved by itself.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5, n6], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: unreachable, n5: unreachable}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n5}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 6m, deny: n4}          # the reboots
    - {at: 6m, deny: n5}
    - {at: 21m, approve: n5}
    - {at: 23m, approve: true}
  expect:
    - {at: 20m, node: n5, run: awaiting_approval, playbook: node-drain}
    - {by: 22m, node: n5, run: succeeded, playbook: node-drain}
    - {at: 22m, node: n4, run: awaiting_approval, playbook: node-drain, runs: 7}
    - {by: 24m, node: n4, run: succeeded, playbook: node-drain}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-zone
  description: No single node is repaired while its whole zone is not ready.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5, n6], zones: {a: [n4, n5]}, control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready, n5: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
  expect:
    - {at: 5m, reason: budget, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-reboots
  description: If restarting the kubelet fails, the node is drained and rebooted after approval.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m, run: awaiting_approval, playbook: node-reboot}
    - by: 8m
      playbook: node-reboot
      run: succeeded
      steps: [controllers, pods, reboot_has_host, reboot_logs, ask, covered, healers, cordon, drain, reboot_host,
              reboot_ready, reboot_cured, reboot_uncordon]
    - {at: 8m, state: {nodes.n4.verdict: ready, nodes.n4.cordoned: false}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-fences
  description: A machine that hangs is switched off after approval, and switched on once its pods have moved.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], power: [n4]}
  timeline:
    - {at: 0s, state: {machines: {n4: hung}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeHeartbeatLost, node: n4}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m30s, run: awaiting_approval, playbook: node-fence, runs: 1}
    - by: 8m
      playbook: node-fence
      run: succeeded
      steps: [needed, machine, controllers, ask, still_needed, healers, cordon, power_off, out_of_service, pods_gone,
              in_service, power_on, ready, uncordon]
    - {at: 8m, state: {nodes.n4.verdict: ready, nodes.n4.cordoned: false}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-stays-down
  description: A fenced machine that does not boot stays cordoned, and its run parks.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], power: [n4]}
  timeline:
    - {at: 0s, state: {machines: {n4: broken}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeHeartbeatLost, node: n4}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 27m, run: parked, playbook: node-fence, steps: [in_service, power_on], state: {nodes.n4.cordoned: true}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-not-ready-attested
  description: A dead node has no power control. An attestation releases its pod, and the node returns to service.
spec:
  response: node-not-ready
  cluster: {mode: auto, triggers: [alerts, probes], nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {stateful_pods: {n4: true}, machines: {n4: powered_off}}}
    - {at: 20m, attest_off: n4}
    - {at: 25m, state: {machines: {n4: up}}}
  expect:
    - {by: 4m, run: awaiting_approval, playbook: node-release}
    - by: 21m
      run: succeeded
      playbook: node-release
      steps: [needed, controllers, ask, healers, cordon, out_of_service, pods_gone, in_service]
    - {at: 28m, runs: 1, state: {nodes.n4.cordoned: true}}
    - {at: 32m, runs: 1, state: {nodes.n4.cordoned: false}}

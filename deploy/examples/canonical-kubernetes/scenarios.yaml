apiVersion: quorate/v1
kind: Scenario
metadata: {name: failed-joiner-leaves-k8sd}
spec:
  response: node-join-failed
  cluster: {mode: propose, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {k8sd_host: h-m1}}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, command: {containing: /snap/bin/k8s remove-node --force -- n4, replies: [{stdout: Removed n4 from cluster.}]}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 5m, approve: true}
  expect:
    - {by: 10m, run: succeeded, steps: [node, k8sd_membership], args: {k8sd_membership: {host: h-m1}}}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: failed-removal-from-k8sd-is-noted}
spec:
  response: node-join-failed
  cluster: {mode: propose, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {k8sd_host: h-m1}}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 0s, command: {containing: remove-node, replies: [{code: 1, stderr: k8sd is not running}]}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n4}}}
    - {at: 5m, approve: true}
  expect:
    - {by: 10m, run: succeeded, steps: [node, k8sd_membership_left]}

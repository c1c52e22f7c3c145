apiVersion: quorate/v1
kind: Scenario
metadata: {name: crash-loop-is-restarted-twice-then-escalated}
spec:
  response: crash-loop
  cluster: {mode: auto, nodes: [n1]}
  timeline:
    - {at: 0s, query: {name: crashing, result: empty}}
    - {at: 0s, alert: {labels: {alertname: KubeDeploymentReplicasMismatch, namespace: shop, deployment: cart}}}
    - {at: 5m, query: {name: crashing, result: 3}}
  expect:
    - {at: 4m, reason: unknown, runs: 0}
    - {at: 20m, run: succeeded, reason: cooldown, runs: 1}
    - {at: 80m, decision: escalate, reason: attempts, runs: 2}

apiVersion: quorate/v1
kind: Scenario
metadata: {name: maximum-is-raised}
spec:
  response: autoscaler-maxed-out
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: horizontalpodautoscaler, namespace: shop, name: web, fields: {spec: {maxReplicas: 10}}}}
    - {at: 0s, alert: {labels: {alertname: KubeHpaMaxedOut, namespace: shop, horizontalpodautoscaler: web}}}
    - {at: 5m, approve: true}
  expect:
    - {by: 6m, run: succeeded, args: {raise: {patch: {spec: {maxReplicas: 12}}}}}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: edit-during-the-request-is-kept}
spec:
  response: autoscaler-maxed-out
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: horizontalpodautoscaler, namespace: shop, name: web, fields: {spec: {maxReplicas: 10}}}}
    - {at: 0s, alert: {labels: {alertname: KubeHpaMaxedOut, namespace: shop, horizontalpodautoscaler: web}}}
    - {at: 4m, object: {kind: horizontalpodautoscaler, namespace: shop, name: web, fields: {spec: {maxReplicas: 30}}}}
    - {at: 5m, approve: true}
    - {at: 15m, approve: true}
  expect:
    - {by: 6m, run: cancelled}
    - {by: 16m, run: succeeded, args: {raise: {patch: {spec: {maxReplicas: 36}}}}}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: reached-cap-is-escalated-at-once}
spec:
  response: autoscaler-maxed-out
  cluster: {mode: auto, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: horizontalpodautoscaler, namespace: shop, name: web, fields: {spec: {maxReplicas: 50}}}}
    - {at: 0s, alert: {labels: {alertname: KubeHpaMaxedOut, namespace: shop, horizontalpodautoscaler: web}}}
  expect:
    - {by: 4m, decision: escalate, reason: attempts, runs: 1}
    - {at: 20m, decision: escalate, runs: 1}

apiVersion: quorate/v1
kind: Scenario
metadata: {name: only-listed-failed-pods-are-deleted}
spec:
  response: failed-pods
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: pod, namespace: shop, name: old, fields: {status: {phase: Failed}}}}
    - {at: 0s, object: {kind: pod, namespace: shop, name: live, fields: {status: {phase: Running}}}}
    - {at: 0s, alert: {labels: {alertname: TooManyFailedPods, namespace: shop}}}
    - {at: 4m, object: {kind: pod, namespace: shop, name: late, fields: {status: {phase: Failed}}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 3m, run: awaiting_approval}
    - {by: 6m, run: succeeded, outputs: {delete: {names: [old]}}}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: nothing-to-delete-needs-no-approval}
spec:
  response: failed-pods
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: pod, namespace: shop, name: live, fields: {status: {phase: Running}}}}
    - {at: 0s, alert: {labels: {alertname: TooManyFailedPods, namespace: shop}}}
  expect:
    - {by: 3m, run: succeeded, outputs: {delete: {count: 0}}}

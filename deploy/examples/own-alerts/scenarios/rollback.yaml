apiVersion: quorate/v1
kind: Scenario
metadata: {name: stuck-rollout-is-rolled-back}
spec:
  response: rollout-stuck
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, object: {kind: deployment, namespace: shop, name: web, fields: {spec: {template: {spec: {containers: [{name: app, image: "web:1"}]}}}}}}
    - {at: 1s, object: {kind: deployment, namespace: shop, name: web, fields: {spec: {template: {spec: {containers: [{name: app, image: "web:2"}]}}}}}}
    - {at: 5s, alert: {labels: {alertname: KubeDeploymentRolloutStuck, namespace: shop, deployment: web}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 4m, run: awaiting_approval}
    - {by: 6m, run: succeeded, outputs: {undo: {from_revision: 2, to_revision: 1}}}

apiVersion: quorate/v1
kind: Scenario
metadata: {name: crash-is-reported}
spec:
  response: pod-crashing
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - {at: 0s, logs: {containing: shop/web-1, replies: [{log: "panic: no database"}]}}
    - {at: 0s, object: {kind: pod, namespace: shop, name: web-1, events: [{reason: BackOff, message: Back-off restarting}]}}
    - {at: 0s, alert: {labels: {alertname: KubePodCrashLooping, namespace: shop, pod: web-1, container: app}}}
  expect:
    - {by: 3m, run: succeeded, steps: [log, events, send], outputs: {log: {log: "panic: no database"}}}

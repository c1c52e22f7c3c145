apiVersion: quorate/v1
kind: Scenario
metadata: {name: full-volume-is-expanded}
spec:
  response: volume-full
  cluster: {mode: auto, nodes: [n1]}
  timeline:
    - at: 0s
      object: {kind: persistentvolumeclaim, namespace: shop, name: data, fields: {status: {capacity: {storage: 10Gi}}}}
    - {at: 0s, query: {name: free_percent, result: 3}}
    - {at: 0s, alert: {labels: {alertname: KubePersistentVolumeFillingUp, namespace: shop, persistentvolumeclaim: data}}}
    - at: 5m
      object: {kind: persistentvolumeclaim, namespace: shop, name: data, fields: {status: {capacity: {storage: 12Gi}}}}
  expect:
    - {at: 4m, run: running, args: {expand: {patch: {spec: {resources: {requests: {storage: 12288Mi}}}}}}}
    - {by: 6m, run: succeeded, steps: [read, expand, resized]}

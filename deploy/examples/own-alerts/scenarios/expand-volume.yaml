apiVersion: quorate/v1
kind: Scenario
metadata: {name: full-volume-is-expanded}
spec:
  response: volume-full
  cluster: {mode: auto, nodes: [n1]}
  timeline:
    - at: 0s
      object:
        kind: persistentvolumeclaim
        namespace: shop
        name: data
        fields: {spec: {resources: {requests: {storage: 10Gi}}}, status: {capacity: {storage: 10Gi}}}
    - {at: 0s, query: {name: free_percent, result: 3}}
    - {at: 0s, alert: {labels: {alertname: KubePersistentVolumeFillingUp, namespace: shop, persistentvolumeclaim: data}}}
    - at: 5m
      object: {kind: persistentvolumeclaim, namespace: shop, name: data, fields: {status: {capacity: {storage: 12Gi}}}}
  expect:
    - {at: 4m, run: running, args: {expand: {patch: {spec: {resources: {requests: {storage: 12Gi}}}}}}}
    - {by: 6m, run: succeeded, steps: [read, below_cap, expand, resized]}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: pending-resize-is-kept, description: An operator requests more while the approval request is open.}
spec:
  response: volume-full
  cluster: {mode: propose, nodes: [n1]}
  timeline:
    - at: 0s
      object:
        kind: persistentvolumeclaim
        namespace: shop
        name: data
        fields: {spec: {resources: {requests: {storage: 10Gi}}}, status: {capacity: {storage: 10Gi}}}
    - {at: 0s, query: {name: free_percent, result: 3}}
    - {at: 0s, alert: {labels: {alertname: KubePersistentVolumeFillingUp, namespace: shop, persistentvolumeclaim: data}}}
    - at: 4m
      object: {kind: persistentvolumeclaim, namespace: shop, name: data, fields: {spec: {resources: {requests: {storage: 50Gi}}}}}
    - {at: 5m, approve: true}
  expect:
    - {at: 3m, run: awaiting_approval}
    - {by: 6m, run: cancelled}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: volume-stops-at-its-cap}
spec:
  response: volume-full
  cluster: {mode: auto, nodes: [n1]}
  timeline:
    - at: 0s
      object:
        kind: persistentvolumeclaim
        namespace: shop
        name: data
        fields: {spec: {resources: {requests: {storage: 90Gi}}}, status: {capacity: {storage: 90Gi}}}
    - {at: 0s, query: {name: free_percent, result: 3}}
    - {at: 0s, alert: {labels: {alertname: KubePersistentVolumeFillingUp, namespace: shop, persistentvolumeclaim: data}}}
  expect:
    - {by: 4m, args: {expand: {patch: {spec: {resources: {requests: {storage: 100Gi}}}}}}}

# Expands a volume that is almost full by 20%, up to a cap. Needs the kubelet's metrics, and a StorageClass that allows expansion.
apiVersion: quorate/v1
kind: Response
metadata: {name: volume-full, description: A volume is almost full.}
spec:
  about: custom
  subject: [cluster, namespace, persistentvolumeclaim]
  signals:
    full: '{alertname="KubePersistentVolumeFillingUp"}'
  when: 'signals.full.firing > 0'
  queries:
    free_percent: >-
      min(100 * kubelet_volume_stats_available_bytes{namespace="${subject.namespace}",
      persistentvolumeclaim="${subject.persistentvolumeclaim}"} / kubelet_volume_stats_capacity_bytes)
  confirm: 'queries.free_percent < 15.0'
  grace: {for: 2m, samples: 4, max_gap: 40s}
  guards:
    cooldown: 1h
    attempts: {max: 2, per: 24h} # a volume cannot shrink again
  ladder:
    - {playbook: expand-volume, with: {namespace: "${subject.namespace}", claim: "${subject.persistentvolumeclaim}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: expand-volume, description: Expand a PersistentVolumeClaim by 20%.}
spec:
  params:
    namespace: {type: string, required: true, description: The claim's namespace.}
    claim: {type: string, required: true, description: The claim's name.}
    cap: {type: string, default: 100Gi, description: The largest size to request.}
  let:
    capacity: quantity(steps.read.output.object.status.capacity.storage)
    requested: quantity(steps.read.output.object.spec.resources.requests.storage)
    wanted: math.least(capacity * 1.2, quantity(params.cap))
  steps:
    - name: read
      kubernetes.get: {kind: persistentvolumeclaim, namespace: "${params.namespace}", name: "${params.claim}"}
    - name: below_cap
      title: Check the cap
      expect: {that: wanted > capacity, message: "${params.claim} has reached its cap of ${params.cap}."}
    - name: expand
      when: wanted > requested # a resize may be in progress
      kubernetes.patch:
        kind: persistentvolumeclaim
        namespace: "${params.namespace}"
        name: "${params.claim}"
        patch: {spec: {resources: {requests: {storage: "${format_quantity(wanted)}"}}}}
    - name: resized
      title: Wait for the resize
      kubernetes.get: {kind: persistentvolumeclaim, namespace: "${params.namespace}", name: "${params.claim}"}
      until: quantity(steps.resized.output.object.status.capacity.storage) > capacity
      retry: {attempts: 60, delay: 10s}

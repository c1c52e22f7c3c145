# Expands a volume that is almost full by 20%. Needs the kubelet's metrics, and a StorageClass that allows expansion.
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
    namespace: {type: string, required: true}
    claim: {type: string, required: true}
  steps:
    - name: ask # before the read, because the claim can change while the request is open
      approve: {show: [evidence, commands]}
    - name: read
      register: old
      kubernetes.get: {kind: persistentvolumeclaim, namespace: "${params.namespace}", name: "${params.claim}"}
    - name: expand # keeps the request of a resize in progress, so that it is never lowered
      kubernetes.patch:
        kind: persistentvolumeclaim
        namespace: "${params.namespace}"
        name: "${params.claim}"
        patch:
          spec:
            resources:
              requests:
                storage: >-
                  ${quantity_bytes(old.object.spec.resources.requests.storage) > quantity_bytes(old.object.status.capacity.storage)
                  ? old.object.spec.resources.requests.storage
                  : string(quantity_bytes(old.object.status.capacity.storage) / 1048576 * 120 / 100) + "Mi"}
    - name: resized
      kubernetes.get: {kind: persistentvolumeclaim, namespace: "${params.namespace}", name: "${params.claim}"}
      until: steps.resized.output.object.status.capacity.storage != old.object.status.capacity.storage
      retry: {attempts: 60, delay: 10s}

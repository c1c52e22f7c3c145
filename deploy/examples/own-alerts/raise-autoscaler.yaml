# Raises the maximum of an autoscaler by 20%, up to 50 replicas.
apiVersion: quorate/v1
kind: Response
metadata: {name: autoscaler-maxed-out, description: An autoscaler is at its maximum.}
spec:
  about: custom
  subject: [cluster, namespace, horizontalpodautoscaler]
  signals: {maxed: '{alertname="KubeHpaMaxedOut"}'}
  when: 'signals.maxed.firing > 0'
  confirm: 'true'
  grace: {for: 1m, samples: 2, max_gap: 40s}
  ladder: [{playbook: raise-autoscaler}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: raise-autoscaler, description: Raise an autoscaler's maximum by 20%.}
spec:
  let:
    ns: alert.labels.namespace
    hpa: alert.labels.horizontalpodautoscaler
    maximum: steps.read.output.object.spec.maxReplicas
    raised: math.least(int(math.ceil(double(maximum) * 1.2)), 50)
  steps:
    - name: read
      kubernetes.get: {kind: horizontalpodautoscaler, namespace: "${ns}", name: "${hpa}"}
    - name: at_cap
      title: Check the cap
      when: raised <= maximum
      escalate: {text: "The maximum of ${ns}/${hpa} is already ${maximum}."}
    - name: raise
      kubernetes.patch: {kind: horizontalpodautoscaler, namespace: "${ns}", name: "${hpa}", patch: {spec: {maxReplicas: "${raised}"}}}

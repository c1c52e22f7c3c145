# Deletes a namespace's failed pods. The alert is your own, such as
# `sum by (namespace) (kube_pod_status_phase{phase="Failed"}) > 20`.
apiVersion: quorate/v1
kind: Response
metadata: {name: failed-pods, description: Failed pods are piling up.}
spec:
  about: custom
  subject: [cluster, namespace]
  signals: {many: '{alertname="TooManyFailedPods"}'}
  when: 'signals.many.firing > 0'
  confirm: 'true'
  grace: {for: 1m, samples: 2, max_gap: 40s}
  ladder:
    - {playbook: delete-failed-pods, with: {namespace: "${subject.namespace}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: delete-failed-pods, description: Delete the failed pods of a namespace.}
spec:
  params:
    namespace: {type: string, required: true, description: The namespace to clean up.}
  steps:
    - name: delete
      kubernetes.delete_pods: {namespace: "${params.namespace}", state: failed}

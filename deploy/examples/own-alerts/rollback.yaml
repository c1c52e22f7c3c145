# Rolls back a Deployment whose rollout is stuck.
apiVersion: quorate/v1
kind: Response
metadata: {name: rollout-stuck, description: A rollout has passed its progress deadline.}
spec:
  about: custom
  subject: [cluster, namespace, deployment]
  signals: {stuck: '{alertname="KubeDeploymentRolloutStuck"}'}
  when: 'signals.stuck.firing > 0'
  confirm: 'true'
  grace: {for: 1m, samples: 2, max_gap: 40s}
  guards: {cooldown: 30m} # the alert needs time to resolve
  ladder:
    - {playbook: roll-back, with: {namespace: "${subject.namespace}", name: "${subject.deployment}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: roll-back, description: Return a Deployment to its previous revision.}
spec:
  params:
    namespace: {type: string, required: true, description: The Deployment's namespace.}
    name: {type: string, required: true, description: The Deployment's name.}
  steps:
    - name: undo
      kubernetes.rollout_undo: {kind: deployment, namespace: "${params.namespace}", name: "${params.name}"}

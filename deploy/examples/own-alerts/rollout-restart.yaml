# Restarts a Deployment that lacks replicas because its pods are crash-looping. Needs kube-state-metrics.
# KubePodCrashLooping does not name the Deployment, so the response starts from the Deployment's own alert.
apiVersion: quorate/v1
kind: Response
metadata: {name: crash-loop, description: The pods of a Deployment are crash-looping.}
spec:
  about: custom
  subject: [cluster, namespace, deployment]
  signals:
    replicas: '{alertname="KubeDeploymentReplicasMismatch"}'
  when: 'signals.replicas.firing > 0'
  queries:
    crashing: >-
      sum(max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff",
      namespace="${subject.namespace}", pod=~"${subject.deployment}-[a-z0-9]+-[a-z0-9]{5}"}[5m]))
  confirm: 'queries.crashing > 0.0'
  grace: {for: 2m, samples: 4, max_gap: 40s}
  guards:
    cooldown: 30m
    attempts: {max: 2, per: 24h}
  ladder:
    - {playbook: restart-deployment, with: {namespace: "${subject.namespace}", name: "${subject.deployment}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: restart-deployment, description: Start a rolling restart of a Deployment.}
spec:
  destroys: nothing
  params:
    namespace: {type: string, required: true}
    name: {type: string, required: true}
  steps:
    - name: restart
      kubernetes.rollout_restart: {kind: deployment, namespace: "${params.namespace}", name: "${params.name}"}

# Sends a crashing pod's log and events to the channel `notify.webhook`.
apiVersion: quorate/v1
kind: Response
metadata: {name: pod-crashing, description: A pod is crash-looping.}
spec:
  about: custom
  subject: [cluster, namespace, pod, container]
  signals: {crashing: '{alertname="KubePodCrashLooping"}'}
  when: 'signals.crashing.firing > 0'
  confirm: 'true'
  grace: {for: 1m, samples: 2, max_gap: 40s}
  ladder: [{playbook: report-crash, diagnostic: true}] # once for each incident, without approval
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: report-crash, description: Send a pod's log and events to the chat.}
spec:
  let: {pod: alert.labels.pod, ns: alert.labels.namespace}
  steps:
    - name: log
      kubernetes.logs: {namespace: "${ns}", name: "${pod}", container: "${alert.labels.container}", instance: previous, lines: 20}
    - name: events
      kubernetes.events: {kind: pod, namespace: "${ns}", name: "${pod}"}
    - name: send
      notify:
        channel: webhook
        text: "${ns}/${pod} is crashing.\nLog:\n${steps.log.output.log}\nEvents:\n${steps.events.output.text}"

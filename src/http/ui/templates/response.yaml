# A response confirms an alert, then runs the playbooks of its ladder.
apiVersion: quorate/v1
kind: Response
metadata:
  name: my-response
  description: A queue has a backlog.
spec:
  about: custom
  subject: [cluster, queue] # one incident for each combination of these labels
  signals:
    backlog: '{alertname="MyQueueBacklog"}'
  when: 'signals.backlog.firing > 0'
  queries:
    depth: 'queue_depth{queue="${subject.queue}"}'
  confirm: 'queries.depth > 1000.0' # must hold for the whole grace period
  grace: {for: 2m}
  ladder:
    - playbook: my-repair
      with: {queue: "${subject.queue}"}
---
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: my-repair
  description: Report the backlog.
spec:
  destroys: nothing
  params:
    queue: {type: string, required: true}
  steps:
    - name: report
      notify: {text: "The queue ${params.queue} has a backlog."}

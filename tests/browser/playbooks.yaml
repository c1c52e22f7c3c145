# Fails after its approval, and then parks unless the file `fixed` exists.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: failing-script
  description: Run a script that fails.
spec:
  destroys: nothing
  params:
    fixed: {type: string, required: true}
  steps:
    - name: ask
      approve: {show: [evidence, commands]}
    - name: prepare
      host.run: {host: h1, argv: [/bin/true], changes: service}
      undo:
        - host.run: {host: h1, argv: [/usr/bin/test, -e, "${params.fixed}"], changes: service}
    - name: fail
      host.run:
        host: h1
        argv: [/bin/sh, -c, "printf '<%s src=x onerror=alert(1)>' img; exit 1"]
        changes: nothing
---
apiVersion: quorate/v1
kind: Response
metadata: {name: queue-full, description: A queue is full.}
spec:
  about: custom
  subject: [cluster, queue]
  signals:
    full: '{alertname="QueueFull"}'
  when: 'signals.full.firing > 0'
  queries:
    depth: vector(40 + 2)
  confirm: 'queries.depth > 10.0'
  grace: {for: 3s, samples: 2, max_gap: 3s}
  ladder:
    - {playbook: drain-queue}
  approval: {role: operator}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: drain-queue, description: Drain the queue.}
spec:
  destroys: nothing
  steps:
    - name: ask
      approve: {show: [evidence]}
    - name: drain
      host.run: {host: h1, argv: [/bin/true], changes: service}
---
# Waits after its approval until it is stopped.
apiVersion: quorate/v1
kind: Playbook
metadata: {name: long-wait, description: Wait before a change.}
spec:
  destroys: nothing
  steps:
    - name: ask
      approve: {show: [evidence]}
    - name: linger
      wait: {until: 'size(etcd.voters) > 3', timeout: 5m}
    - name: change
      host.run: {host: h1, argv: [/bin/true], changes: service}
---
# Several of its requests can be open at once.
apiVersion: quorate/v1
kind: Response
metadata: {name: consumer-stuck, description: A queue's consumer is stuck.}
spec:
  about: custom
  subject: [cluster, queue]
  signals:
    stuck: '{alertname="ConsumerStuck"}'
  when: 'signals.stuck.firing > 0'
  queries:
    lag: vector(42)
  confirm: 'queries.lag > 10.0'
  grace: {for: 3s, samples: 2, max_gap: 3s}
  concurrency: 5
  ladder:
    - {playbook: restart-consumer}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: restart-consumer, description: Restart the consumer.}
spec:
  destroys: nothing
  steps:
    - name: ask
      approve: {show: [evidence]}
    - name: linger
      wait: {until: 'size(etcd.voters) > 3', timeout: 5m}

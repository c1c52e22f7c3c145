apiVersion: quorate/v1
kind: Scenario
metadata: {name: failed-call-is-retried-after-backoff}
spec:
  response: queue-backlog
  cluster: {mode: auto}
  timeline:
    - {at: 0s, query: {name: depth, result: partial}}
    - {at: 0s, alert: {labels: {alertname: QueueBacklog, queue: mail}}}
    - {at: 0s, fail: {action: http.request, times: 1}}
    - {at: 5m, query: {name: depth, result: 5000}}
    - {at: 11m, alert: {labels: {alertname: QueueBacklog, queue: mail}, status: resolved}}
  expect:
    - {at: 4m, reason: unknown, runs: 0}
    - {by: 8m, reason: backoff, runs: 1}
    - {by: 10m, run: succeeded, runs: 2}
    - {at: 10m, metric: 'quorate_repair_attempts_total{cluster="c1",playbook="add-worker",outcome="succeeded"}', value: 1}
    - {by: 15m, outcome: recovered}

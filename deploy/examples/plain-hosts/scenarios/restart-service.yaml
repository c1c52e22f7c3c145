apiVersion: quorate/v1
kind: Scenario
metadata: {name: failed-service-is-restarted}
spec:
  response: service-failed
  cluster: {name: web} # the hosts and the mode come from quorate.yaml
  timeline:
    - {at: 0s, query: {name: failed, result: 1}}
    - {at: 0s, query: {containing: 'state="active"', result: 0}}
    - {at: 0s, alert: {labels: {alertname: NodeSystemdServiceFailed, instance: "192.0.2.8:9100", name: nginx.service}}}
    - {at: 3m, approve: true}
    - {at: 3m30s, query: {containing: 'state="active"', result: 1}}
  expect:
    - {at: 2m30s, run: awaiting_approval}
    - {at: 3m20s, run: running, args: {restart: {host: web2, service: nginx}}}
    - {by: 4m, run: succeeded, steps: [restart, verify]}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: restart-that-does-not-help-fails}
spec:
  response: service-failed
  cluster: {name: web}
  timeline:
    - {at: 0s, query: {name: failed, result: 1}}
    - {at: 0s, query: {containing: 'state="active"', result: 0}}
    - {at: 0s, alert: {labels: {alertname: NodeSystemdServiceFailed, instance: "192.0.2.8:9100", name: nginx.service}}}
    - {at: 3m, approve: true}
  expect:
    - {by: 10m, run: failed, steps: [restart]}

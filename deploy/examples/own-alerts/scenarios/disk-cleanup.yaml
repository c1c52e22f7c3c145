apiVersion: quorate/v1
kind: Scenario
metadata: {name: full-disk-is-cleaned}
spec:
  response: disk-full
  cluster: {hosts: {web1: 192.0.2.7}}
  timeline:
    - {at: 0s, query: {name: free_percent, result: error}}
    - {at: 0s, alert: {labels: {alertname: NodeFilesystemAlmostOutOfSpace, instance: "192.0.2.7:9100", mountpoint: /}}}
    - {at: 5m, query: {name: free_percent, result: 2}}
    - {at: 9m, approve: true}
  expect:
    - {at: 4m, reason: unknown, runs: 0}
    - {at: 8m, run: awaiting_approval}
    - {by: 10m, run: succeeded, steps: [delete]}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: only-the-full-disk-is-cleaned}
spec:
  response: disk-full
  cluster: {mode: auto, hosts: {web1: 192.0.2.7, web2: 192.0.2.8}}
  timeline:
    - {at: 0s, query: {name: free_percent, result: 40}}
    - {at: 0s, query: {name: free_percent, containing: web2, result: 2.5}}
    - {at: 0s, alert: {labels: {alertname: NodeFilesystemAlmostOutOfSpace, instance: "web1:9100", mountpoint: /}}}
    - {at: 0s, alert: {labels: {alertname: NodeFilesystemAlmostOutOfSpace, instance: "web2:9100", mountpoint: /}}}
  expect:
    - {at: 5m, reason: not_confirmed, incidents: 2, runs: 1}

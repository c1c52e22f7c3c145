apiVersion: quorate/v1
kind: Scenario
metadata: {name: job-is-polled-until-done}
spec:
  response: index-stale
  cluster: {mode: auto}
  timeline:
    - {at: 0s, http: {containing: POST, replies: [{code: 202, json: {id: 7}}]}}
    - at: 0s
      http:
        containing: GET https://search.example.com/jobs/
        replies: [{json: {status: running}}, {code: 503}, {json: {status: done}}]
    - {at: 0s, alert: {labels: {alertname: SearchIndexStale}}}
  expect:
    - {by: 4m, run: succeeded, args: {poll: {url: "https://search.example.com/jobs/7"}}}
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: failed-job-fails-the-run}
spec:
  response: index-stale
  cluster: {mode: auto}
  timeline:
    - {at: 0s, http: {containing: POST, replies: [{json: {id: 7}}]}}
    - {at: 0s, http: {containing: GET, replies: [{json: {status: failed}}]}}
    - {at: 0s, alert: {labels: {alertname: SearchIndexStale}}}
  expect:
    - {by: 4m, run: failed, steps: [start, poll]}

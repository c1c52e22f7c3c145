# Starts a job through your own API, and waits for its result. Replace the alert and the URLs.
apiVersion: quorate/v1
kind: Response
metadata: {name: index-stale, description: The search index is out of date.}
spec:
  about: custom
  signals:
    stale: '{alertname="SearchIndexStale"}'
  when: 'signals.stale.firing > 0'
  confirm: 'true'
  grace: {for: 2m, samples: 4, max_gap: 40s}
  ladder:
    - {playbook: reindex}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: reindex, description: Rebuild the search index.}
spec:
  destroys: nothing
  steps:
    - name: start
      http.request:
        method: POST
        url: https://search.example.com/jobs
        headers_from: {Authorization: api.token} # a file beside quorate.yaml
        changes: service
    - name: poll
      http.request:
        method: GET
        url: "https://search.example.com/jobs/${steps.start.output.json.id}"
        headers_from: {Authorization: api.token}
        changes: nothing
      until: steps.poll.output.json.status in ["done", "failed"]
      retry: {attempts: 60, delay: 5s}
    - name: check
      expect:
        that: steps.poll.output.json.status == "done"
        message: "Job ${steps.start.output.json.id} has failed."

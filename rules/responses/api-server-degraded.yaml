# yaml-language-server: $schema=../schemas/response.schema.json
# An API server is away while others serve. It may stay so for days, and no restart may help: what is tried for it must
# not use up the attempts of `api-server-down`, which the last one will need.
apiVersion: quorate/v1
kind: Response
metadata:
  name: api-server-degraded
  description: An API server of a cluster is not ready while others are.
spec:
  about: api
  subject: [cluster]
  signals:
    instance: '{alertname="KubeAPIInstanceUnreachable"}'
    outage: '{alertname=~"KubeAPIDown|KubernetesApiserverDown|ApiServerNotReachable"}'
  when: 'signals.instance.firing > 0 && signals.outage.firing == 0'
  memory: 30m
  stale_after: 8h5m

  # A static pod takes up to two minutes to start.
  grace: {for: 2m, samples: 8, max_gap: 30s}
  # Not where only the balancer is down, nor for one whose node is cordoned or being worked on.
  confirm: >-
    api.verdict == "degraded" && signals.outage.firing == 0
    && api.servers.exists(s, !s.kept_away && (!has(s.ready) || !s.ready))

  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    - playbook: api-server-restart

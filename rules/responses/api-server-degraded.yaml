# yaml-language-server: $schema=../schemas/response.schema.json
# One API server is down while others serve. This can last for days, and a restart may not help. A separate response
# keeps these attempts from using up those of `api-server-down`, which a full outage needs.
apiVersion: quorate/v1
kind: Response
metadata:
  name: api-server-degraded
  description: An API server is not ready while others are.
spec:
  about: api
  subject: [cluster]
  signals:
    instance: '{alertname="KubeAPIInstanceUnreachable"}'
    outage: '{alertname=~"KubeAPIDown|KubernetesApiserverDown|ApiServerNotReachable"}'
  when: 'signals.instance.firing > 0 && signals.outage.firing == 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  # A static pod takes up to two minutes to start.
  grace: {for: 2m, samples: 8, max_gap: 30s}
  # Excludes a load balancer failure, and servers whose node is cordoned or under maintenance.
  confirm: 'api.verdict == "degraded" && signals.outage.firing == 0 && size(api.not_ready) > 0'

  concurrency: 1                    # locks only the control plane, so worker nodes can be repaired meanwhile
  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    - playbook: api-server-restart
  approval: {renew: true}

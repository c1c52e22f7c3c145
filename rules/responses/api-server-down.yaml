# yaml-language-server: $schema=../schemas/response.schema.json
# An API server that is away while its etcd has a quorum. While it has none, that goes first (`etcd-quorum-lost`), with
# or without an alert.
apiVersion: quorate/v1
kind: Response
metadata:
  name: api-server-down
  description: API servers of a cluster are not ready while etcd is well.
spec:
  about: api
  subject: [cluster]
  signals:
    api: '{alertname=~"KubeAPIDown|KubeAPIInstanceUnreachable|KubernetesApiserverDown|ApiServerNotReachable"}'
    outage: '{alertname=~"KubeAPIDown|KubernetesApiserverDown|ApiServerNotReachable"}'   # kubermatic, Gardener
  when: 'signals.api.firing > 0'
  memory: 30m
  stale_after: 8h5m

  # A static pod takes up to two minutes to start.
  grace: {for: 2m, samples: 8, max_gap: 30s}
  # One that is down beside others is a matter of `api-server-degraded`, which has attempts of its own. Where each is
  # ready by itself the balancer is to blame, and no attempt is spent on that.
  confirm: >-
    api.verdict == "down"
    || (api.verdict == "degraded" && signals.outage.firing > 0
      && api.servers.exists(s, !s.kept_away && (!has(s.ready) || !s.ready)))

  # What is known of nodes stands still without an API server, and is old for a while after.
  inhibits: [node-not-ready, network-down]
  quarantine:
    until: 'nodes.all(n, has(nodes[n].lease_fresh))'
    at_least: 1m
    at_most: 30m

  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    - playbook: api-server-restart

# yaml-language-server: $schema=../schemas/response.schema.json
# The API is down while etcd has quorum. If etcd has lost quorum, that is repaired first (`etcd-quorum-lost`), whether
# or not its alert is firing.
apiVersion: quorate/v1
kind: Response
metadata:
  name: api-server-down
  description: The API servers are not ready while etcd has quorum.
spec:
  about: api
  subject: [cluster]
  signals:
    api: '{alertname=~"KubeAPIDown|KubeAPIInstanceUnreachable|KubernetesApiserverDown|ApiServerNotReachable"}'
    outage: '{alertname=~"KubeAPIDown|KubernetesApiserverDown|ApiServerNotReachable"}'   # kubermatic, Gardener
  when: 'signals.api.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  # A static pod takes up to two minutes to start.
  grace: {for: 2m, samples: 8, max_gap: 30s}
  # `api-server-degraded` handles a single failed server. If every server is ready when queried directly, the load
  # balancer is at fault, and no attempt is made.
  confirm: 'api.verdict == "down" || (api.verdict == "degraded" && signals.outage.firing > 0 && size(api.not_ready) > 0)'
  silenced_by:
    KubeAPIDown: 'true'
    KubernetesApiserverDown: 'true'
    ApiServerNotReachable: 'true'

  # Node status is not updated while the API is down, and stays stale for a while afterwards.
  inhibits: [node-not-ready, network-down]
  quarantine:
    until: 'nodes.all(n, has(nodes[n].lease_fresh))'
    at_least: 1m
    at_most: 30m

  concurrency: 1                    # locks only the control plane, so worker nodes can be repaired meanwhile
  guards:
    tolerance: 2m
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    - playbook: api-server-restart
  approval: {renew: true}

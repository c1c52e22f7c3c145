# yaml-language-server: $schema=../schemas/response.schema.json
# An etcd whose quota is used up has its quorum and refuses every write. The alert comes earlier, at 95 %: nothing is
# done until the alarm stands.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-no-space
  description: An etcd refuses writes because its quota is used up.
spec:
  about: etcd
  subject: [cluster]
  signals:
    space: '{alertname=~"etcdDatabaseQuotaLowSpace|etcdExcessiveDatabaseGrowth"}'
  when: 'signals.space.firing > 0'
  memory: 30m
  stale_after: 8h5m

  grace: {for: 30s, samples: 3, max_gap: 15s}
  confirm: '"NOSPACE" in etcd.alarms'

  guards:
    cooldown: 5m
    backoff: {initial: 5m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}         # filled again and again: somebody has to find out who writes so much

  ladder:
    - playbook: etcd-free-space
  approval: {role: operator, timeout: 1h}

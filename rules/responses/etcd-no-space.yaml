# yaml-language-server: $schema=../schemas/response.schema.json
# At its quota, etcd keeps its quorum but rejects every write. The alert fires earlier, at 95%, but this response waits
# for the NOSPACE alarm. Until then, `etcd-database-bloated` applies.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-no-space
  description: etcd rejects writes because its database has reached the quota.
spec:
  about: etcd
  subject: [cluster]
  signals:
    space: '{alertname=~"etcdDatabaseQuotaLowSpace|etcdExcessiveDatabaseGrowth"}'
  when: 'signals.space.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 30s, samples: 3, max_gap: 15s}
  confirm: '"NOSPACE" in etcd.alarms'
  silenced_by:
    etcdDatabaseQuotaLowSpace: 'true'
    etcdExcessiveDatabaseGrowth: 'false'

  concurrency: 1                    # locks only the control plane, so worker nodes can be repaired meanwhile
  guards:
    cooldown: 5m
    backoff: {initial: 5m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}         # an operator must find out why it keeps filling

  ladder:
    - playbook: etcd-free-space
  approval: {role: operator, timeout: 1h, renew: true}

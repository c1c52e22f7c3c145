# yaml-language-server: $schema=../schemas/response.schema.json
# A database is fragmented or near its quota, and etcd still accepts writes. Once it rejects them, `etcd-no-space` takes
# over. The repairs need only etcd's API.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-database-bloated
  description: An etcd database is fragmented or near its quota.
spec:
  about: etcd
  impact: upkeep
  subject: [cluster]
  signals:
    fragmentation: '{alertname="etcdDatabaseHighFragmentationRatio"}'
    quota: '{alertname=~"etcdDatabaseNearQuota|etcdDatabaseQuotaLowSpace|etcdExcessiveDatabaseGrowth"}'
  when: 'signals.fragmentation.firing + signals.quota.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 1m, samples: 4, max_gap: 30s}
  let:
    is_bloated: 'size(etcd.fragmented) + size(etcd.near_quota) > 0'
    # Unknown while a quota is, so that a missing reading does not refute the alert.
    quota_is_unknown: 'signals.quota.firing > 0 && !etcd.voters.all(m, etcd.members[m].quota_bytes > 0)'
  confirm: '(is_bloated || quota_is_unknown) && size(etcd.not_following) == 0 && size(etcd.alarms) == 0'
  silenced_by:
    etcdDatabaseHighFragmentationRatio: 'size(etcd.near_quota) == 0'
    etcdDatabaseNearQuota: 'size(etcd.near_quota) > 0'
    etcdDatabaseQuotaLowSpace: 'etcd.near_quota.exists(m, etcd.members[m].size_bytes > etcd.members[m].quota_bytes / 100 * 95)'
    etcdExcessiveDatabaseGrowth: 'false'

  # Locks only the control plane, so worker nodes can be repaired meanwhile.
  concurrency: 1
  guards:
    cooldown: 1h
    backoff: {initial: 10m, factor: 2, max: 12h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}         # an operator must find out why it keeps growing

  ladder:
    # Releasing the free pages is enough.
    - playbook: etcd-defragment
      mode: propose
      when: 'etcd.near_quota.all(m, etcd.members[m].used_bytes <= etcd.members[m].quota_bytes / 100 * 75)'
    # History or live keys take the space. The playbook finds out which before it requests approval.
    - playbook: etcd-compact
      mode: propose
      when: 'etcd.near_quota.exists(m, etcd.members[m].used_bytes > etcd.members[m].quota_bytes / 100 * 75)'
  approval: {role: operator, timeout: 1h}

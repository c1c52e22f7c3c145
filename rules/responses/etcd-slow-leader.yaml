# yaml-language-server: $schema=../schemas/response.schema.json
# The leader's disk is slow, which delays every write and can cause elections. A slow follower is left alone, because
# the other voters commit without it.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-slow-leader
  description: The etcd leader has a slow disk.
spec:
  about: etcd
  impact: upkeep
  subject: [cluster]
  signals:
    disk: '{alertname=~"etcdHighFsyncDurations|etcdHighCommitDurations"}'
  when: 'signals.disk.firing > 0'
  memory: 30m
  stale_after: 8h5m

  grace: {for: 2m, samples: 8, max_gap: 30s}
  let:
    leader_is_slow: 'etcd.leaders.exists(m, m in etcd.slow_disks)'
    # Unknown while the leader's latency is, so that a missing reading does not refute the alert.
    latency_is_unknown: '!etcd.leaders.all(m, etcd.members[m].fsync_ms >= 0)'
  confirm: '(leader_is_slow || latency_is_unknown) && size(etcd.not_following) == 0'

  # Locks only the control plane, so worker nodes can be repaired meanwhile.
  concurrency: 1
  # At most one move an hour, also after a failure: the load may follow the leadership.
  guards:
    cooldown: 1h
    backoff: {initial: 70m, factor: 2, max: 12h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    - playbook: etcd-move-leader
      mode: propose
      when: 'size(etcd.fast_disks) > 0'
      with: {member: "${etcd.leaders[0]}"}
    - playbook: etcd-compare-disks
      diagnostic: true
      when: 'size(etcd.fast_disks) == 0'
  approval: {role: operator, timeout: 1h}

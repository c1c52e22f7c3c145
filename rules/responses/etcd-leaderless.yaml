# yaml-language-server: $schema=../schemas/response.schema.json
# A majority is running, but has no leader or keeps changing it. The cause is outside etcd: a certificate, a firewall,
# DNS or a disk. quorate diagnoses it, and an operator fixes it. If a member has exited, quorate first starts it,
# because the others may then elect a leader.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-leaderless
  description: etcd members are running but cannot elect or keep a leader.
spec:
  about: etcd
  subject: [cluster]
  signals:
    no_leader: '{alertname=~"[eE]tcdNoLeader|KubeEtcd3MainNoLeader"}'
    changes: '{alertname="etcdHighNumberOfLeaderChanges"}'
  when: 'signals.no_leader.firing + signals.changes.firing > 0'
  memory: 30m
  stale_after: 8h5m

  grace: {for: 20s, samples: 3, max_gap: 15s}
  # A member that was restarted without a quorum answers no requests. Only its host shows that it is running.
  confirm: >-
    signals.changes.firing > 0
    || etcd.verdict == "leaderless_alive"
    || (etcd.voters.filter(m, has(etcd.members[m].alive) && etcd.members[m].alive).size() >= quorum(size(etcd.voters))
      && !etcd.voters.exists(m, has(etcd.members[m].follows) && etcd.members[m].follows))

  guards:
    cooldown: 10m                             # the last diagnosis applies until then
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # For example, one of three members hangs and another has exited. An operator may have stopped it while debugging,
    # so this needs approval in propose mode. In etcd-quorum-lost, this time would count towards the grace period
    # before a rebuild.
    - playbook: etcd-start-members
      when: >-
        etcd.verdict == "leaderless_alive" && cluster.etcd.layout != "statefulset" && cluster.mode != "observe"
        && etcd.voters.exists(m, has(etcd.members[m].alive) && !etcd.members[m].alive
          && has(etcd.members[m].data) && etcd.members[m].data == "present"
          && !has(etcd.members[m].permanence))
    - {playbook: etcd-leaderless, mode: auto}   # read-only

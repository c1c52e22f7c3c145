# yaml-language-server: $schema=../schemas/response.schema.json
# Enough members live, and none leads, or another one each minute. There is nothing to repair in etcd: a certificate, a
# firewall, a name, a disk is at fault. quorate finds out which, and a person mends it. But first it starts a member that
# has ended: with that one the others may elect.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-leaderless
  description: The members of an etcd run and have no leader, or do not keep one.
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
  # Members that were restarted without a quorum say nothing, not even that they have no leader; their hosts show them.
  confirm: >-
    signals.changes.firing > 0
    || etcd.verdict == "leaderless_alive"
    || (etcd.voters.filter(m, has(etcd.members[m].alive) && etcd.members[m].alive).size() >= quorum(size(etcd.voters))
      && !etcd.voters.exists(m, has(etcd.members[m].follows) && etcd.members[m].follows))

  guards:
    cooldown: 10m                             # what was found stands meanwhile
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # As where one of three hangs and another has ended. Whoever is looking for the cause may have stopped it: where the
    # cluster proposes, this is asked. As a rung of etcd-quorum-lost, this time would count as the grace before a rebuild.
    - playbook: etcd-start-members
      when: >-
        etcd.verdict == "leaderless_alive" && cluster.etcd.layout != "statefulset" && cluster.mode != "observe"
        && etcd.voters.exists(m, has(etcd.members[m].alive) && !etcd.members[m].alive
          && has(etcd.members[m].data) && etcd.members[m].data == "present"
          && !has(etcd.members[m].permanence))
    - {playbook: etcd-leaderless, mode: auto}   # it changes nothing

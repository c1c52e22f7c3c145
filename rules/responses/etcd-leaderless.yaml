# yaml-language-server: $schema=../schemas/response.schema.json
# A majority is running, but has no leader or keeps changing it. The cause is outside etcd: a certificate, a firewall,
# DNS or a disk. quorate diagnoses it, and an operator fixes it. If a member has exited, quorate first starts it,
# because the others may then elect a leader. If too many hang, it proposes to restart them. The response also covers a
# survivor without a leader whose peers cannot be shown to be down. That justifies no rebuild, but it does justify a
# start or a backup.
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
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 20s, samples: 3, max_gap: 15s}
  let:
    majority_runs: 'size(etcd.alive) >= quorum(size(etcd.voters))'
    # A member that was restarted without a quorum answers no requests. Only its host shows that it is running. A member
    # that rejects quorate's credentials looks the same, so another member or an alert must report the missing leader.
    is_reported: 'size(etcd.leaderless) > 0 || signals.no_leader.firing + signals.no_leader.resolved > 0'
    majority_has_no_leader: 'majority_runs && size(etcd.following) == 0 && is_reported'
    majority_hangs: >-
      majority_runs && size(etcd.hung) > 0 && size(etcd.voters) - size(etcd.hung) < quorum(size(etcd.voters))
    can_start_or_save: 'size(etcd.exited) > 0 || !("read_data" in cluster.etcd.capabilities)'
    survivor_needs_help: '!has(etcd.verdict) && size(etcd.leaderless) > 0 && can_start_or_save'
  confirm: >-
    signals.changes.firing > 0 || etcd.verdict == "leaderless_alive" || majority_has_no_leader || survivor_needs_help
    || majority_hangs
  silenced_by:
    etcdNoLeader: 'true'
    EtcdNoLeader: 'true'
    KubeEtcd3MainNoLeader: 'true'
    etcdHighNumberOfLeaderChanges: 'false'

  guards:
    cooldown: 10m                             # do not repeat the diagnosis sooner
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # For example, one of three members hangs and another has exited. An operator may have stopped it while debugging,
    # so this needs approval in propose mode. This case is not part of etcd-quorum-lost, where the time without a leader
    # would count towards the grace period before a rebuild.
    - playbook: etcd-start-members
      let:
        may_start: '"host_access" in cluster.etcd.capabilities && cluster.mode != "observe"'
        no_leader: 'has(etcd.verdict) ? etcd.verdict == "leaderless_alive" : size(etcd.leaderless) > 0'
      when: 'may_start && no_leader && size(etcd.exited) > 0'
    # Someone may have suspended them on purpose, so this always asks. The diagnosis comes first, for the approver.
    - {playbook: etcd-leaderless, diagnostic: true, when: 'majority_hangs && cluster.mode != "observe"'}
    - playbook: etcd-restart-majority
      mode: propose
      optional: true
      when: '"host_access" in cluster.etcd.capabilities && cluster.mode != "observe" && majority_hangs'
    # Without access to the members, save the best survivor's data while etcd's token is still valid.
    - playbook: etcd-save-survivor
      mode: auto
      optional: true
      let:
        best: 'etcd.leaderless.filter(m, etcd.leaderless.all(v, etcd.members[v].revision <= etcd.members[m].revision))'
      when: '!has(etcd.verdict) && !("read_data" in cluster.etcd.capabilities) && ledger.incident_attempts == 0 && size(best) > 0'
      with: {member: "${best[0]}"}
    - {playbook: etcd-leaderless, mode: auto}   # read-only
  approval: {renew: true}

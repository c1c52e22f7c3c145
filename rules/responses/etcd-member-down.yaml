# yaml-language-server: $schema=../schemas/response.schema.json
# A member is down, and one more failure may cost the quorum. Clients are still served, so this response waits longer
# than `etcd-quorum-lost`, repairs one member at a time, and never risks the quorum.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-member-down
  description: An etcd member is down or missing while the others have quorum.
spec:
  about: etcd
  subject: [cluster]
  signals:
    members: '{alertname=~"etcdMembersDown|[eE]tcdNoLeader|KubeEtcd3MainNoLeader"}'      # etcdNoLeader fires per member
  when: 'signals.members.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  # Longer than a manual restart or a reboot. Each member has its own grace period, and `away` lists those that have
  # been down for all of it. A member that is rebooting is left alone even if another has been down for longer.
  grace: {for: 3m, samples: 9, max_gap: 30s}
  let:
    voter_is_down: 'etcd.verdict == "degraded" && size(etcd.not_following) > 0'
    # Includes `single`, because a rebuild leaves a cluster of one while the other hosts are off.
    member_is_missing: 'etcd.verdict in ["healthy", "single"] && size(etcd.non_voters) > 0'
    is_cut_off: 'etcd.not_following.exists(m, m in etcd.alive)'
  confirm: 'voter_is_down || member_is_missing'
  silenced_by:
    etcdMembersDown: 'true'
    etcdNoLeader: 'is_cut_off'
    EtcdNoLeader: 'is_cut_off'
    KubeEtcd3MainNoLeader: 'is_cut_off'

  # Locks only the control plane, so worker nodes can be repaired meanwhile.
  concurrency: 1
  guards:
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # The member has exited and still has its data. This needs approval in propose mode, and in auto mode unless it
    # crashed or its host rebooted.
    - playbook: etcd-start-members
      retry: true
      when: 'away.exists(m, m in etcd.exited)'
      with:
        all: true
        members: "${away}"

    # The member is running, but it or its host reports that it does not serve. A member that is merely unreachable
    # from quorate is left alone.
    - playbook: etcd-restart-member
      let:
        stuck: 'away.filter(m, m in etcd.unresponsive && etcd.members[m].host != "")'
      when: 'size(stuck) > 0'
      with:
        member: "${stuck[0]}"

    # The member's host is off. Someone may have switched it off on purpose, and the cluster works, so this always asks.
    - playbook: etcd-power-on
      mode: propose
      optional: true
      when: 'cluster.has_power && away.exists(m, m in etcd.powered_off)'
      with: {all: true}

    # The member's host is on but hangs.
    - playbook: etcd-power-cycle
      mode: propose
      optional: true
      when: 'cluster.has_power && away.exists(m, m in etcd.silent)'
      with:
        members: "${away}"

    # The member's machine is lost. The inventory no longer lists it, and has a new member on another host.
    - playbook: etcd-move-member
      let:
        retired: 'etcd.lost.filter(m, etcd.members[m].host == "")'
        # `started` is known only for members in etcd's member list.
        spare: 'etcd.reachable.filter(m, !has(etcd.members[m].started))'
      when: 'size(retired) > 0 && size(spare) > 0'
      with:
        old: "${retired[0]}"
        member: "${spare[0]}"
        also: "${etcd.lost.filter(m, m != retired[0])}"      # other lost voters would block the join

    # The member is permanently lost: its disk or data is gone, or an operator has attested it. A member whose host is
    # unreachable is not replaced, and does not block the replacement of others.
    - playbook: etcd-replace-member
      let:
        # A voter that never started is left to etcd-rejoin-member.
        lost: 'etcd.lost.filter(m, etcd.members[m].started)'
        replaceable: 'lost.filter(m, m in etcd.reachable)'
      when: 'size(replaceable) > 0'
      with:
        member: "${replaceable[0]}"
        also: "${lost.filter(m, m != replaceable[0])}"

    # The member does not start, and an isolated copy of its data does not open either, or its data is no longer the
    # cluster's. Its data is kept.
    - playbook: etcd-replace-member
      mode: propose
      optional: true
      when: 'etcd.verdict == "degraded" && size(damaged_members) > 0'
      with:
        member: "${damaged_members[0]}"

    # The member is a learner that was never promoted. etcd allows one learner at a time, so this precedes a rejoin.
    - playbook: etcd-promote-member
      when: 'size(etcd.promotable) > 0 && cluster.etcd.layout != "statefulset"'      # see etcd-rejoin-pod
      with:
        member: "${etcd.promotable[0]}"

    # The member is not in the cluster, or was added but never started. `etcd.joinable` omits a running member, which
    # may be loading a snapshot. It is empty while another voter is down, because etcd then accepts no new member.
    - playbook: etcd-rejoin-member
      let:
        # quorate never adds one of `removed_members` on its own. Such a member is chosen only if there is no other, so
        # that the incident shows why it stays out.
        wanted: 'etcd.joinable.filter(m, !(m in removed_members))'
        candidates: 'size(wanted) > 0 ? wanted : etcd.joinable'
        # A learner goes first, because it blocks other joins.
        learners: 'candidates.filter(m, etcd.members[m].learner)'
      when: 'size(candidates) > 0'
      with:
        # The others take turns, so that one that fails does not block the rest.
        member: "${size(learners) > 0 ? learners[0] : candidates[ledger.attempts % size(candidates)]}"

    # A StatefulSet pod has lost its volume, or an operator has attested that its data is lost.
    - playbook: etcd-replace-pod
      mode: propose
      optional: true
      let:
        # A voter that never started is left to etcd-rejoin-pod.
        lost: 'etcd.lost.filter(m, etcd.members[m].started && m in etcd.reachable)'
      when: 'cluster.etcd.layout == "statefulset" && size(lost) > 0'
      with:
        member: "${lost[0]}"

    # A StatefulSet pod is not in the cluster, never started, or was left as a learner. A learner joins again instead of
    # being promoted, because its pod may not match the template. A cluster of one is left to etcd-grow-statefulset.
    - playbook: etcd-rejoin-pod
      mode: propose
      optional: true
      let:
        missing: 'etcd.promotable + etcd.joinable'
        # As for etcd-rejoin-member, one of `removed_members` is chosen only to show why it stays out.
        wanted: 'missing.filter(m, !(m in removed_members))'
        candidates: 'size(wanted) > 0 ? wanted : missing'
        learners: 'candidates.filter(m, etcd.members[m].learner)'
      when: 'cluster.etcd.layout == "statefulset" && etcd.verdict != "single" && size(candidates) > 0'
      with:
        member: "${size(learners) > 0 ? learners[0] : candidates[ledger.attempts % size(candidates)]}"
  approval: {role: operator, timeout: 1h, renew: true}

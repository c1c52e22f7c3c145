# yaml-language-server: $schema=../schemas/response.schema.json
# Nothing is lost yet, and one more failure may be the one too many. Nobody waits for this repair: it is made with one
# member at a time, later than a lost quorum's, and never where it would cost the quorum.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-member-down
  description: An etcd member does not take part while the others hold the quorum.
spec:
  about: etcd
  subject: [cluster]
  signals:
    members: '{alertname=~"etcdMembersDown|[eE]tcdNoLeader|KubeEtcd3MainNoLeader"}'      # etcdNoLeader is said by one member
  when: 'signals.members.firing > 0 && cluster.etcd.layout != "statefulset"'    # every rung needs a host
  memory: 30m
  stale_after: 8h5m

  # Longer than a restart by hand takes, or a reboot. Each member has this time for itself: `away` are those that
  # have taken no part for as long. One that is booting while another is long down is left to come back.
  grace: {for: 3m, samples: 9, max_gap: 30s}
  # A cluster of one that the inventory wants larger is what a rebuild leaves while the other hosts are off.
  confirm: >-
    (etcd.verdict == "degraded" && etcd.voters.exists(m, !has(etcd.members[m].follows) || !etcd.members[m].follows))
    || (etcd.verdict in ["healthy", "single"] && etcd.members.exists(m, !(m in etcd.voters) && etcd.members[m].host != ""))

  guards:
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # Its process ended, and its data is there. Somebody may have stopped it for a while: where the cluster
    # proposes, this is asked, too.
    - playbook: etcd-start-members
      with:
        all: true
        members: "${away}"
      when: >-
        away.exists(m, has(etcd.members[m].alive) && !etcd.members[m].alive
          && has(etcd.members[m].data) && etcd.members[m].data == "present"
          && !has(etcd.members[m].permanence))
    # It runs, and by its own or its host's word it serves nobody. One that only we do not reach is left alone.
    - playbook: etcd-restart-member
      with:
        member: "${away.filter(m, has(etcd.members[m].follows) && !etcd.members[m].follows && etcd.members[m].alive && !has(etcd.members[m].replaced))[0]}"
      when: >-
        away.exists(m, has(etcd.members[m].follows) && !etcd.members[m].follows && etcd.members[m].alive && !has(etcd.members[m].replaced))
    # Its machine is gone: the inventory names it no more, and has a member on another host that is none of the
    # cluster's yet.
    - playbook: etcd-move-member          # with it go all that are lost for good: until they are out, nobody can join
      with:
        old: "${etcd.voters.filter(m, etcd.members[m].host == '' && has(etcd.members[m].permanence))[0]}"
        also: "${etcd.voters.filter(m, has(etcd.members[m].permanence) && m != etcd.voters.filter(v, etcd.members[v].host == '' && has(etcd.members[v].permanence))[0])}"
        member: "${etcd.members.filter(m, etcd.members[m].host != '' && !has(etcd.members[m].started) && hosts[etcd.members[m].host].reachable)[0]}"
      when: >-
        etcd.voters.exists(m, etcd.members[m].host == "" && has(etcd.members[m].permanence))
        && etcd.members.exists(m, etcd.members[m].host != "" && !has(etcd.members[m].started) && hosts[etcd.members[m].host].reachable)
    # Its disk or its data is gone, or somebody gave it up: nothing else makes it lost for good. One whose host does
    # not answer keeps its place, and keeps nobody else from being replaced.
    - playbook: etcd-replace-member
      with:
        member: "${etcd.voters.filter(m, has(etcd.members[m].permanence) && etcd.members[m].started && has(hosts[etcd.members[m].host].reachable) && hosts[etcd.members[m].host].reachable)[0]}"
        also: "${etcd.voters.filter(m, has(etcd.members[m].permanence) && etcd.members[m].started && m != etcd.voters.filter(v, has(etcd.members[v].permanence) && etcd.members[v].started && has(hosts[etcd.members[v].host].reachable) && hosts[etcd.members[v].host].reachable)[0])}"
      when: >-
        etcd.voters.exists(m, has(etcd.members[m].permanence) && etcd.members[m].started
          && hosts[etcd.members[m].host].reachable)
    # It runs as a learner, and whoever added it forgot the last step. There may be one at a time, so it goes first.
    - playbook: etcd-promote-member
      with:
        member: "${etcd.members.filter(m, etcd.members[m].host != '' && etcd.members[m].learner && etcd.members[m].serving)[0]}"
      when: >-
        etcd.members.exists(m, etcd.members[m].host != "" && etcd.members[m].learner && etcd.members[m].serving)
    # The cluster left it out, or it was added and never came up; a learner that is in the way of others is first. One
    # that runs is left alone: it may be reading the snapshot that it was sent, and is silent for as long. Until all
    # other voters are there, etcd takes no new member. The others take turns: one that is refused keeps nobody out.
    - playbook: etcd-rejoin-member
      with:
        member: >-
          ${[etcd.members.filter(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable
            && !(has(etcd.members[m].started) && has(etcd.members[m].alive) && etcd.members[m].alive)
            && (!(m in etcd.voters) || !etcd.members[m].started)
            && etcd.voters.all(v, v == m || (has(etcd.members[v].alive) && etcd.members[v].alive)))]
          .map(due, (due.filter(m, etcd.members[m].learner) + [due[ledger.attempts % size(due)]])[0])[0]}
      when: >-
        etcd.members.exists(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable
          && !(has(etcd.members[m].started) && has(etcd.members[m].alive) && etcd.members[m].alive)
          && (!(m in etcd.voters) || !etcd.members[m].started)
          && etcd.voters.all(v, v == m || (has(etcd.members[v].alive) && etcd.members[v].alive)))
  approval: {role: operator, timeout: 1h}

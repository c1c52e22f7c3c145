# yaml-language-server: $schema=../schemas/response.schema.json
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-quorum-lost
  description: No quorum among the cluster's etcd voters.
spec:
  about: etcd
  subject: [cluster]

  # What Prometheus says. An alert is a hint: nothing below trusts it without `confirm`.
  signals:
    quorum:                                   # any of these; InsufficientMembers with a `pod` is a broken rule
      - '{alertname="etcdInsufficientMembers", pod=""}'
      - '{alertname=~"etcdNoLeader|etcdMembersDown"}'
      # kubermatic, Gardener, etcd's rules before its mixin. Not EtcdInsufficientMembers: to some that is an even number.
      - '{alertname=~"EtcdNoLeader|KubeEtcdMainDown|KubeEtcd3MainNoLeader"}'
      - '{alertname=~"NoLeader|InsufficientMembers", job=~".*etcd.*"}'
    nodes: '{alertname=~"KubeNodeNotReady|KubeNodeUnreachable"}'
    api: '{alertname=~"KubeAPIDown|KubeAPIInstanceUnreachable"}'
  when: 'signals.quorum.firing > 0'
  memory: 30m
  stale_after: 8h5m

  # What we ask ourselves, every max_gap/2, for the whole of `for`.
  grace: {for: 60s, samples: 6, max_gap: 15s}
  # The verdict on a cluster of one is `single` whether or not it lives. That one is started again, and never rebuilt.
  confirm: >-
    etcd.verdict == "lost"
    || (etcd.verdict == "single" && etcd.voters.exists(m, has(etcd.members[m].alive) && !etcd.members[m].alive))

  # While this is open and not healthy, nobody restarts kubelets or API servers, and no lesser repair of etcd is in its way.
  inhibits: [api-server-down, api-server-degraded, node-not-ready, network-down, etcd-member-down, etcd-no-space, node-join-failed]
  # What Kubernetes has of its nodes is from before: hold on until each lease was seen to move, or to stand still for
  # longer than it lasts. Without Kubernetes there is none.
  quarantine:
    until: 'nodes.all(n, has(nodes[n].lease_fresh))'
    at_least: 2m
    at_most: 30m

  guards:
    tolerance: 0s
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # Processes that ended, with their data still there, are started again. `mode: auto`: also in a cluster
    # that proposes, since it destroys nothing; leave `mode` out to be asked before that, too. Not beside
    # a member that answers from an emptied directory: what it took from clients would be overwritten. Nor is an only voter
    # started beside others that serve: people may have stopped it to go back to those.
    - playbook: etcd-start-members
      mode: auto
      when: >-
        cluster.etcd.layout != "statefulset"
        && etcd.voters.exists(m, !etcd.members[m].alive
          && has(etcd.members[m].data) && etcd.members[m].data == "present"
          && !has(etcd.members[m].permanence))
        && !etcd.voters.exists(m, etcd.members[m].serving && !etcd.members[m].alive)
        && !(etcd.verdict == "single" && etcd.members.exists(m, !(m in etcd.voters) && !etcd.members[m].learner && etcd.members[m].serving))
    - {playbook: etcd-rebuild-hosts, after: 0s, when: 'cluster.etcd.layout in ["hosts", "static_pods"] && etcd.verdict != "single"'}
    - {playbook: etcd-rebuild-statefulset, when: 'cluster.etcd.layout == "statefulset" && etcd.verdict != "single"'}
  approval: {role: approver, timeout: 15m}

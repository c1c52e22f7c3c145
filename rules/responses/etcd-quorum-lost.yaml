# yaml-language-server: $schema=../schemas/response.schema.json
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-quorum-lost
  description: etcd has lost quorum.
spec:
  about: etcd
  subject: [cluster]

  # The alerts that open an incident. With the cluster's `probes` trigger, none is needed. No repair
  # starts until probes satisfy `confirm`.
  signals:
    quorum:                                   # any of these; a `pod` label on the first indicates a broken rule
      - '{alertname="etcdInsufficientMembers", pod=""}'
      - '{alertname=~"etcdNoLeader|etcdMembersDown"}'
      # Kubermatic, Gardener and etcd's older rules. EtcdInsufficientMembers is omitted, because some rule sets use it
      # for an even number of members.
      - '{alertname=~"EtcdNoLeader|KubeEtcdMainDown|KubeEtcd3MainNoLeader"}'
      - '{alertname=~"NoLeader|InsufficientMembers", job=~".*etcd.*"}'
    nodes: '{alertname=~"KubeNodeNotReady|KubeNodeUnreachable"}'
    api: '{alertname=~"KubeAPIDown|KubeAPIInstanceUnreachable"}'
  when: 'signals.quorum.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  # quorate probes every max_gap/2, and `confirm` must hold for the whole of `for`.
  grace: {for: 60s, samples: 6, max_gap: 15s}
  # A cluster of one has the verdict `single` even when its member is down. That member is started, never rebuilt.
  confirm: 'etcd.verdict == "lost" || (etcd.verdict == "single" && size(etcd.down) > 0)'
  silenced_by:                      # a silence of etcdMembersDown may be meant for one member
    etcdInsufficientMembers: 'true'
    InsufficientMembers: 'true'
    KubeEtcdMainDown: 'true'
    etcdNoLeader: 'true'
    EtcdNoLeader: 'true'
    KubeEtcd3MainNoLeader: 'true'
    NoLeader: 'true'

  # Until etcd recovers, hold back node and API server repairs, and any etcd repair that could block this one.
  inhibits: [api-server-down, api-server-degraded, node-not-ready, network-down, etcd-member-down, etcd-no-space, etcd-corrupt, node-join-failed]
  # Node status is stale after an outage. Wait until each node's lease has been renewed or has expired. This does not
  # apply without Kubernetes.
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
    # Start the members that have exited and still have their data. This destroys nothing, so `mode: auto` skips
    # approval even in propose mode. It still asks unless each of them crashed or its host rebooted.
    - playbook: etcd-start-members
      mode: auto
      retry: true
      let:
        on_hosts: '"host_access" in cluster.etcd.capabilities'
        # A member serves from an emptied directory. The writes that it accepted would be overwritten.
        emptied_serves: 'etcd.voters.exists(m, etcd.members[m].serving && !etcd.members[m].alive)'
        # Members outside the cluster serve. An operator may have stopped a sole voter in order to return to them.
        others_serve: 'etcd.members.exists(m, !(m in etcd.voters) && !etcd.members[m].learner && etcd.members[m].serving)'
      when: 'on_hosts && size(etcd.exited) > 0 && !emptied_serves && !(etcd.verdict == "single" && others_serve)'
    # Members on hosts that are off or hang still have their data, so bringing them back is better than a rebuild.
    # Nothing shows why a host is off, and someone may have switched it off on purpose, so this asks.
    - playbook: etcd-power-on
      mode: propose
      optional: true
      let:
        emptied_serves: 'etcd.voters.exists(m, etcd.members[m].serving && !etcd.members[m].alive)'
      when: 'cluster.has_power && size(etcd.powered_off) > 0 && !emptied_serves'
    - playbook: etcd-power-cycle
      mode: propose
      optional: true
      let:
        emptied_serves: 'etcd.voters.exists(m, etcd.members[m].serving && !etcd.members[m].alive)'
      when: 'cluster.has_power && size(etcd.silent) > 0 && !emptied_serves'
    # A rebuild also repairs a cluster of one whose second voter never started. That always needs approval.
    - {playbook: etcd-rebuild-hosts, after: 0s, when: '"host_access" in cluster.etcd.capabilities && etcd.verdict != "single"'}
    - {playbook: etcd-rebuild-statefulset, when: 'cluster.etcd.layout == "statefulset" && etcd.verdict != "single"'}
    # Without access to the members, quorate cannot rebuild. It saves the best reachable survivor's data, once per incident.
    - playbook: etcd-save-survivor
      mode: auto
      let:
        serving: 'etcd.alive.filter(m, etcd.members[m].serving && has(etcd.members[m].revision))'
        best: 'serving.filter(m, serving.all(v, etcd.members[v].revision <= etcd.members[m].revision))'
      when: '!("read_data" in cluster.etcd.capabilities) && ledger.incident_attempts == 0 && size(best) > 0'
      with: {member: "${best[0]}"}
  approval: {role: approver, timeout: 15m, renew: true}

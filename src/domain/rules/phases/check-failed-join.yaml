title: Confirm that the join has failed
steps:
    # The quorum repair drops a second voter that never started.
    - name: leads_itself
      when: 'params.datastore == "etcd" && etcd.verdict == "lost" && size(etcd.voters) == 2'
      expect:
        that: 'etcd.voters.all(m, etcd.members[m].started)'
        message: >-
          etcd has no quorum, because a second voter was added but never started. Nothing was changed. Start that voter
          with --initial-cluster-state=existing, or drop it without data loss:
          `quorate run etcd-rebuild-hosts --cluster ${cluster.name} --reason '…'`. Then run this playbook again.
    - name: quorum
      when: 'params.datastore == "etcd"'
      expect:
        that: 'etcd.has_quorum'
        message: >-
          etcd has no quorum, so no member can be removed. Nothing was changed. A cluster of two voters needs both:
          start the added member with --initial-cluster-state=existing and run this playbook again. To give that member
          up instead, run `quorate attest ${cluster.name} MEMBER --gone --reason '…'`, then
          `quorate run etcd-rebuild-hosts --cluster ${cluster.name} --reason '…'`.
    - name: found
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}
      register: was
    - name: failed_join
      expect:
        that: '!was.there || (was.on_host && !was.ready && age(was.made_at) <= params.max_age)'
        message: >-
          Node ${params.node} is not a failed join: it is ready, is older than `max_age`, or is not on ${params.host}.
          Nothing was changed.

    # The name may be mistyped, and the host may be a working node.
    - name: no_other
      expect:
        that: '!nodes.exists(n, n != params.node && has(nodes[n].host) && nodes[n].host == params.host)'
        message: "${params.host} is another node of this cluster. Nothing was changed."

    # Protects a voter on this host, whose pod the cleanup would stop and whose certificates it would move.
    - name: no_voter
      when: 'params.datastore != "etcd" && has(etcd.voters)'
      expect:
        that: '!etcd.voters.exists(m, etcd.members[m].host == params.host)'
        message: "${params.host} runs an etcd voter, which is removed only with `datastore=etcd`. Nothing was changed."

    # A host that is not in the inventory may run a member that is not in it either.
    - name: no_unlisted_voter
      when: '!(params.host in cluster.hosts) && has(etcd.voters)'
      expect:
        that: '!etcd.voters.exists(m, etcd.members[m].host == "" && etcd.members[m].started)'
        message: >-
          etcd has a voter that is not in the inventory and may run on ${params.host}:
          ${etcd.voters.filter(m, etcd.members[m].host == "").join(", ")}. Nothing was changed. Add it to `etcd.members`
          and its host to `hosts`, or remove it with `etcdctl member remove`.
    - name: unlisted
      foreach:
        in: 'params.datastore != "etcd" ? [] : etcd.members.filter(m, etcd.members[m].host == "")'
        as: m
        do:
          - name: stays_listed
            record:
              note: >-
                The etcd member ${m} is not in the inventory, so this run does not remove it. If the failed join added
                it, run `etcdctl member remove ${etcd.members[m].id}`.
    - name: member
      let:
        listed_on_host: 'etcd.members.filter(m, etcd.members[m].host == params.host && has(etcd.members[m].started))'
      foreach:
        in: 'params.datastore != "etcd" ? [] : listed_on_host'
        as: m
        do:
          # Once a voter has started, only the age of its Node object can show that it joined recently.
          - name: new_member
            expect:
              that: 'was.there || etcd.members[m].learner || !etcd.members[m].started'
              message: >-
                ${m} is a voter that has already started, and no Node object shows that it joined recently. Nothing was
                changed.
          - name: arithmetic
            let:
              others_keep_quorum: 'size(etcd.following.filter(v, v != m)) >= quorum(size(etcd.voters) - 1)'
            expect:
              that: 'etcd.members[m].learner || (size(etcd.voters) > 1 && others_keep_quorum)'
              message: "Removing ${m} would leave too few voters for a quorum. Nothing was changed."

title: Check that kubeadm can renew the certificates
before: [renew-certificates]
steps:
    - name: found
      foreach:
        in: 'etcd.voters'
        as: m
        do:
          - name: files
            host.certificates.inspect: {member: "${m}"}
          - name: dates
            record: {note: "${steps.files.output.summary}"}

    # With an expired certificate, quorate may be unable to query etcd.
    - name: may_renew
      let:
        some_expired: 'steps.found.output.exists(m, steps.found.output[m].files.expires <= now)'
        all_follow_leader: 'etcd.has_quorum && size(etcd.not_following) == 0'
      expect:
        that: 'etcd.certificates.own_expired || some_expired || all_follow_leader'
        message: "Not every voter follows the leader, and the certificates are still valid. Repair ${cluster.name} first."

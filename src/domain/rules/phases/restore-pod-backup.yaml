title: Restore the backup
after: [fence-all-pods, stop-pods]
needs_approval: true
steps:
    - name: restore
      etcd.restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        to: new
        bump: "${params.bump + chosen.gap}"
        peers: "${chosen.peers[chosen.member]}"
      timeout: 10m
      register: restored
    - name: swap_out
      etcd.data_out: {member: "${chosen.member}", to: old}
      undo:
        - statefulset.open: {member: "${chosen.member}"}
        - etcd.data_in: {member: "${chosen.member}", from: old}
    - name: swap_in
      etcd.data_in: {member: "${chosen.member}", from: new}
      undo:
        - statefulset.open: {member: "${chosen.member}"}
        - etcd.data_out: {member: "${chosen.member}", to: new}

    # `logs-unchanged` reads these volumes before the start, in case someone has built a cluster on them.
    - name: reopen
      foreach:
        in: 'steps.logs.output.filter(m, m != chosen.member)'
        as: m
        do:
          - name: last_open
            statefulset.open: {member: "${m}"}

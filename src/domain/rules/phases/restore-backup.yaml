title: Restore the backup
after: [fence-all, stop-cluster]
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

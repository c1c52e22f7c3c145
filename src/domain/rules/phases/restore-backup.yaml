title: Restore the backup
after: [fence-all]
needs_approval: true
steps:
    - name: restore
      etcd.restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        to: new
        bump: "${params.bump + (has(chosen.behind) ? chosen.behind : 0)}"
        peers: "${chosen.peers[chosen.member]}"
      timeout: 10m
      register: restored

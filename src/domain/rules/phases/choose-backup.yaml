title: Choose the newest backup
after: [find-backup]
steps:
    - name: choose
      etcd.choose_survivor: {among: ["${steps.find.output}", "${steps.from_file.output}"], unread: "${steps.find.why}"}
      register: chosen
    - name: can_start
      require: {check: restartable, member: "${chosen.member}"}

    # Read the WAL of members that were attested despite having data. `logs-unchanged` compares against it.
    # A roll-back reads the WALs after its stop.
    - name: logs
      on_error: continue
      foreach:
        in: '([chosen.member] + chosen.others).filter(m, !run.rolls_back && hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          - name: lies
            host.service.look: {member: "${m}"}
          - name: log
            when: 'steps.lies.output.data == "present"'
            etcd.log: {member: "${m}"}
    - name: accounted
      require: data-accounted-for
    - name: space_enough
      require: {check: enough-space, member: "${chosen.member}", database: "${chosen.bytes}"}
    - name: joiners
      call: {playbook: etcd-check-joiners, with: {members: "${chosen.others}", database: "${chosen.bytes}"}}

    # Restore a database of 64 MiB or more in the background while the approval is pending.
    - name: prepare
      when: 'chosen.bytes >= 67108864'
      etcd.prepare_restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        bump: "${params.bump + chosen.gap}"
        peers: "${chosen.peers[chosen.member]}"
      finally: [{etcd.discard_prepared: {member: "${chosen.member}"}}]

    - use: try-backup

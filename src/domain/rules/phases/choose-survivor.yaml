title: Choose the best survivor
after: [snapshot-survivors]
steps:
    # Sets `chosen.member`, `.id`, `.revision`, `.snapshot`, `.others`, `.peers` and `.notes`.
    - name: choose
      etcd.choose_survivor:
        among: ["${steps.save.output}", "${steps.denied.output}"]
        unread: ["${steps.save.why}", "${steps.denied.why}"]
      register: chosen
    - name: may_force
      when: 'params.force'
      etcd.may_force: {member: "${chosen.member}"}
    - name: apart
      when: 'params.force'
      require: force-is-safe
    - name: can_start
      require: {check: restartable, member: "${chosen.member}"}
    - name: space_enough
      require: {check: enough-space, member: "${chosen.member}"}
    - name: joiners
      call: {playbook: etcd-check-joiners, with: {members: "${chosen.others}", database: "${chosen.bytes}"}}

    # Restore a database of 64 MiB or more in the background while the approval is pending.
    - name: prepare
      when: '!params.force && chosen.bytes >= 67108864'
      etcd.prepare_restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        bump: "${params.bump}"
        peers: "${chosen.peers[chosen.member]}"
      finally: [{etcd.discard_prepared: {member: "${chosen.member}"}}]

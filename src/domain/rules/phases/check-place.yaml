title: Check the member's host
steps:
    # Without its volume, the member would write to the disk below the mount point, and could fill that disk.
    - name: mounted
      let:
        joiner: 'etcd.members[params.member]'
        attested_lost: 'has(joiner.permanence) && joiner.permanence == "attested"'
      expect:
        that: '!has(joiner.unmounted) || (!params.new && attested_lost)'
        message: >-
          ${params.member} cannot join, because its data volume is missing: ${etcd.members[params.member].unmounted}.
          Nothing was changed. Mount the volume or its replacement so that ${params.member} can
          join.${params.new ? "" : " To use the directory as it is, declare the old data lost with `quorate attest`."}

    # The attestation ends with the old member, so the caller passes this result to the join.
    - name: unmounted
      let:
        is_attested[m]: 'has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested"'
      foreach:
        in: '[params.member].filter(m, has(etcd.members[m].unmounted) && is_attested[m])'
        as: m
        do:
          - name: given_up
            record:
              note: >-
                ${m} was attested as lost, so it joins with its current data directory although its former data volume
                is not mounted there.
    - name: unit
      host.service.look: {member: "${params.member}"}
    - name: writable
      expect:
        that: '!has(steps.unit.output.unwritable)'
        message: >-
          ${params.member} cannot join: ${steps.unit.output.unwritable}. Nothing was changed. Repair or replace the
          disk.
    - name: own_machine
      let:
        service: 'steps.unit.output'
        runs_another_voter: >-
          etcd.voters.exists(v, v != params.member && has(etcd.members[v].id) && etcd.members[v].id == service.owner)
      expect:
        that: '!service.running || !has(service.owner) || !runs_another_voter'
        message: >-
          The etcd process on the host of ${params.member} is another voter (${steps.unit.output.owner}). Nothing was
          changed. Check the host's `address` in the inventory.
    - name: own_etcd
      let:
        listens_here: '!has(service.elsewhere) || !service.elsewhere'
        is_this_member: 'has(joiner.id) && service.owner == joiner.id'
      expect:
        that: 'listens_here || (!params.new && is_this_member)'
        message: >-
          The host of ${params.member} runs an etcd that has its own data and is not at this member's peer URL. Nothing
          was changed. Check the host's `address` in the inventory, and find out who owns that process.

    - name: own_keys
      require: {check: data-expendable, member: "${params.member}"}
    - name: startable
      expect:
        that: '!has(steps.unit.output.unstartable)'
        message: "${params.member} cannot join: ${steps.unit.output.unstartable}. Nothing was changed."
    - name: joinable
      expect:
        that: '!has(steps.unit.output.unjoinable)'
        message: "${params.member} cannot join: ${steps.unit.output.unjoinable}. Nothing was changed."
    - name: nobodys
      let:
        not_masked_by_operator: '!has(service.masked) || !service.masked || has(service.left_by)'
        is_enabled: '!has(service.disabled) || !service.disabled'
      expect:
        that: 'not_masked_by_operator && is_enabled'
        message: >-
          The unit of ${params.member} is masked or disabled, so an operator may want it off or be working on it. Find
          out why. The member can join once its unit is unmasked and enabled.
    - name: fits
      require: {check: joiner-fits, member: "${params.member}", database: "${params.database}"}
    - name: unforced
      require: no-force-flag

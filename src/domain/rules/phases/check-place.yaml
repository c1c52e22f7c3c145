title: Check the member's host
steps:
    # Otherwise it would join on the disk below the mount point, and fill that.
    - name: mounted
      expect:
        that: >-
          !has(etcd.members[params.member].unmounted)
          || (!params.new && has(etcd.members[params.member].permanence) && etcd.members[params.member].permanence == "attested")
        message: >-
          ${params.member} is not added where its data never lay: ${etcd.members[params.member].unmounted}. Nothing was
          changed. Mount that volume, or the one that takes its place; then ${params.member} joins.${params.new ? ""
          : " If its data is to lie where the directory is now, say that the old one is gone: `quorate attest`."}

    # The attestation ends with the old member, so the caller passes this result to the join.
    - name: unmounted
      foreach:
        in: '[params.member].filter(m, has(etcd.members[m].unmounted) && has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested")'
        as: m
        do:
          - name: given_up
            record:
              note: "${m} was attested, so it joins where its directory is now, although the volume that held its data is not mounted there."
    - name: unit
      host.service.look: {member: "${params.member}"}
    - name: writable
      expect:
        that: '!has(steps.unit.output.unwritable)'
        message: "${params.member} could not join: ${steps.unit.output.unwritable}. Nothing was changed. Mend or replace that disk."
    - name: own_machine
      expect:
        that: >-
          !steps.unit.output.running || !has(steps.unit.output.owner)
          || !etcd.voters.exists(v, v != params.member && has(etcd.members[v].id) && etcd.members[v].id == steps.unit.output.owner)
        message: "What runs on the host of ${params.member} is another voter (${steps.unit.output.owner}). Nothing was changed. Look where its `address` leads."
    - name: own_etcd
      expect:
        that: >-
          !has(steps.unit.output.elsewhere) || !steps.unit.output.elsewhere
          || (!params.new && has(etcd.members[params.member].id) && steps.unit.output.owner == etcd.members[params.member].id)
        message: "On the host of ${params.member} an etcd runs on data of its own, and not at this member's peer URL. Nothing was changed. Look where its `address` leads, and ask whose it is."

    # A stopped cluster that an operator built looks like any stale directory. --force-new-cluster keeps the cluster ID:
    # it leaves one member that lists only itself, and a majority that may have writes that this member lacks.
    - name: own_keys
      expect:
        that: >-
          !has(steps.unit.output.keys_of)
          || (etcd.given_up.exists(g, g.cluster == steps.unit.output.keys_of && g.member == steps.unit.output.owner)
            && (!has(steps.unit.output.lists) || steps.unit.output.lists.exists(id, id != steps.unit.output.owner
              && (etcd.given_up.exists(g, g.member == id) || etcd.voters.exists(v, has(etcd.members[v].id) && etcd.members[v].id == id)))))
          || (steps.unit.output.keys_of == etcd.id && (!has(steps.unit.output.lists)
            || steps.unit.output.lists.filter(id, !etcd.voters.exists(v, v != params.member && has(etcd.members[v].id) && etcd.members[v].id == id)).size()
              < quorum(size(steps.unit.output.lists))))
        message: >-
          The data of ${params.member} holds keys of ${steps.unit.output.keys_of == etcd.id
          ? "a cluster with this one's id, most of whose members are none of its voters, as after a --force-new-cluster"
          : "another cluster (" + steps.unit.output.keys_of + ")"}, and nobody has given that up:
          it may have acknowledged writes that are nowhere else. Nothing was changed. Ask whose it is. If it is not needed,
          stop ${params.member} and move `member` out of its data directory; then it joins.
    - name: startable
      expect:
        that: '!has(steps.unit.output.unstartable)'
        message: "${params.member} could not join: ${steps.unit.output.unstartable}. Nothing was changed."
    - name: joinable
      expect:
        that: '!has(steps.unit.output.unjoinable)'
        message: "${params.member} could not join: ${steps.unit.output.unjoinable}. Nothing was changed."
    - name: nobodys
      expect:
        that: >-
          (!has(steps.unit.output.masked) || !steps.unit.output.masked || has(steps.unit.output.left_by))
          && (!has(steps.unit.output.disabled) || !steps.unit.output.disabled)
        message: "The unit of ${params.member} is masked or disabled: somebody wants it off, or is at work on it. Ask who did it and why; unmasked and enabled, it joins."
    - name: fits
      require: {check: joiner-fits, member: "${params.member}", database: "${params.database}"}
    - name: unforced
      require: no-force-flag

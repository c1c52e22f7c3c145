# yaml-language-server: $schema=../schemas/playbook.schema.json
# Runs before a rebuild or restore is approved. It never fails, because a cluster of one member is better than none.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-check-joiners
  description: Report which members cannot join a rebuilt cluster.
spec:
  helper: true
  destroys: nothing
  params:
    members: {type: list, required: true, description: "The members that are to join."}
    database: {type: int, required: true, min: 0, description: "The size of the database in bytes."}
  timeout: 10m
  steps:
    - name: each
      title: Check disk space and join flags
      on_error: continue
      foreach:
        in: 'params.members.filter(m, hosts[hosts.of_member(m)].reachable)'
        as: m
        mode: {parallel: 9}
        do:
          - name: disk
            host.file.free_space: {member: "${m}", database: "${params.database}"}
          - name: too_small
            when: 'has(steps.disk.output.lacks)'
            record:
              note: >-
                Before fencing, ${m} had too little disk space to join: ${steps.disk.output.lacks}. Unless space is
                freed, the run parks after the other members have joined.
          - name: unit
            host.service.look: {member: "${m}"}
          - name: quota  # a full database is compacted before any member joins, so this may resolve itself
            when: 'has(steps.unit.output.quota) && params.database > steps.unit.output.quota'
            record:
              note: >-
                Before fencing, the database (${params.database} bytes) exceeded the --quota-backend-bytes of ${m}
                (${steps.unit.output.quota} bytes). This run first shrinks a full database. If it is still too large,
                the run parks after the other members have joined.
          - name: unjoinable
            when: 'has(steps.unit.output.unjoinable)'
            record:
              note: >-
                Before fencing, ${m} could not be configured to join: ${steps.unit.output.unjoinable}. Unless this is
                fixed, the run parks after the other members have joined.
    - name: unchecked
      title: Report unchecked members
      foreach:
        in: 'params.members.filter(m, has(steps.each.failed) && m in steps.each.failed)'
        as: m
        do:
          - name: unknown
            record: {note: "Before fencing, quorate could not check whether ${m} can join: ${steps.each.why[m]}"}

    - name: unmounted  # an attestation ends with the old cluster, so the caller passes this result to the join
      title: Report missing volumes
      let:
        is_attested[m]: 'has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested"'
      foreach:
        in: 'params.members.filter(m, has(etcd.members[m].unmounted) && is_attested[m])'
        as: m
        do:
          - name: given_up
            record:
              note: >-
                ${m} was attested as lost, so it joins with its current data directory although its former data volume
                is not mounted there.
    - name: learners
      title: Report learners
      when: '!run.rolls_back'
      foreach:
        in: 'etcd.members.filter(m, has(etcd.members[m].learner) && etcd.members[m].learner && !(m in params.members))'
        as: m
        do:
          - name: left_out
            record:
              note: >-
                ${m} is a learner: this run neither fences it nor adds it to the new cluster. It may serve reads of the
                old data until it is stopped.

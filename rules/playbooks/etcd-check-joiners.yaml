# yaml-language-server: $schema=../schemas/playbook.schema.json
# Reports, before the approval of a rebuild or restore, which members will not be able to join. It never fails, because
# a cluster of one member is better than none.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-check-joiners
  description: Report which members could not join a new cluster.
spec:
  destroys: nothing
  params:
    members: {type: list, required: true}
    database: {type: int, required: true, min: 0}  # the size of the database in bytes
  timeout: 10m
  steps:
    # Note each member that lacks disk space or cannot be started with the join flags.
    - name: each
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
              note: "Before anybody was fenced, ${m} had no room to join: ${steps.disk.output.lacks}. Unless room is made, the run parks once the others have joined."
          - name: unit
            host.service.look: {member: "${m}"}
          # A full database is compacted before any member joins, so this may resolve itself.
          - name: quota
            when: 'has(steps.unit.output.quota) && params.database > steps.unit.output.quota'
            record:
              note: "Before anybody was fenced, the database had ${params.database} bytes, and ${m} allowed ${steps.unit.output.quota} (--quota-backend-bytes). A full database is made smaller first; if it is still larger then, the run parks once the others have joined."
          - name: unjoinable
            when: 'has(steps.unit.output.unjoinable)'
            record:
              note: "Before anybody was fenced, ${m} could not be told to join: ${steps.unit.output.unjoinable}. Unless that is mended, the run parks once the others have joined."

    # Note the members that could not be checked.
    - name: unchecked
      foreach:
        in: 'params.members.filter(m, has(steps.each.failed) && m in steps.each.failed)'
        as: m
        do:
          - name: unknown
            record:
              note: "Before anybody was fenced, it could not be read whether ${m} can join: ${steps.each.why[m]}."

    # An attestation ends with the old cluster, so the caller passes this result to the join.
    - name: unmounted
      foreach:
        in: 'params.members.filter(m, has(etcd.members[m].unmounted) && has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested")'
        as: m
        do:
          - name: given_up
            record:
              note: "${m} was attested, so it joins where its directory is now, although the volume that held its data is not mounted there."

    # Note the learners, which a rebuild leaves alone.
    - name: learners
      foreach:
        in: 'etcd.members.filter(m, has(etcd.members[m].learner) && etcd.members[m].learner && !(m in params.members))'
        as: m
        do:
          - name: left_out
            record:
              note: "${m} is a learner: this run neither fences it nor adds it to the new cluster. Until it is stopped it may serve reads of the old data."

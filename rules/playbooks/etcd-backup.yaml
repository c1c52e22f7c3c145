# yaml-language-server: $schema=../schemas/playbook.schema.json
# A snapshot of every voter that serves, each on its own host: `schedule: {etcd-backup: 6h}` in the cluster's entry.
#
# It is kept only when it was restored beside the member, started, and found to hold what the member held. It lies in
# <etcd.backups.dir>/kept, so that should be on another disk than the data. No member is stopped.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-backup
  description: Take a snapshot of each voter, prove it by restoring it, and keep it.
spec:
  destroys: nothing
  timeout: 2h
  steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: The volumes of a stateful set are not reached by this playbook.}
    - name: each
      on_error: continue        # one full disk must not keep the others from their backups
      foreach:
        in: >-
          etcd.voters.filter(m, has(etcd.members[m].follows) && etcd.members[m].follows
            && (!has(etcd.members[m].replaced) || etcd.voters.all(v, has(etcd.members[v].replaced)))
            && etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)
        as: m
        do:
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.enough'
              message: "${m} lacks room for a snapshot and its restored copy (etcd.backups.min_free), or the disk of its backups is read-only."
          - name: snapshot
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 3, delay: 1s, on: [timeout, unavailable, moved]}
          - name: sound
            expect:
              that: '!has(steps.snapshot.output.why_not)'
              message: "${m} is not backed up: ${steps.snapshot.output.why_not}."
          - name: restorable
            etcd.verify_snapshot: {member: "${m}", snapshot: "${steps.snapshot.output}"}
          - name: keep
            etcd.keep_backup: {member: "${m}", snapshot: "${steps.snapshot.output}"}
    - name: any
      expect:
        that: 'size(steps.each.output) > 0'
        message: >-
          No backup was made. ${size(steps.each.failed) == 0 ? "No voter both follows a leader and has a host that answers"
          : steps.each.failed.map(m, m + ": " + steps.each.why[m]).join("; ")}.
    - name: missing
      when: 'size(steps.each.failed) > 0'
      record:
        note: 'Without a new backup: ${steps.each.failed.map(m, m + ": " + steps.each.why[m]).join("; ")}.'

# yaml-language-server: $schema=../schemas/playbook.schema.json
# A rebuild, rehearsed while nothing is wrong: `schedule: {etcd-drill: 7d}` in the cluster's entry.
#
# Every voter's host is asked for what a rebuild would need there. Then a follower's snapshot is restored on its host,
# and as many members as the cluster has join it one by one, as learners, and are compared. They have no port, and are
# thrown away. No member is stopped, and no service is tried: a rebuild adds the time of those to what is measured here.
#
# That host needs disk and memory for all of them at once. The step that fails is the label of `quorate_schedule_failed`.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-drill
  description: Rehearse a rebuild on copies, and measure how long it takes.
spec:
  destroys: nothing
  timeout: 2h
  steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: The volumes of a stateful set are not reached by this playbook.}
    - name: all_there
      expect:
        that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
        message: "The cluster is ${etcd.verdict}: nothing is rehearsed on its hosts now."
    - name: hosts_fit
      foreach:
        in: 'etcd.voters'
        as: m
        do:
          - name: service
            host.service.look: {member: "${m}"}
          - name: startable
            expect:
              that: '!has(steps.service.output.unstartable)'
              message: "${m} could not be started again: ${steps.service.output.unstartable}."
          - name: writable
            expect:
              that: '!has(steps.service.output.unwritable)'
              message: "${m} could not be restored: ${steps.service.output.unwritable}."
          - name: no_flag
            expect:
              that: '!has(steps.service.output.forces)'
              message: "${m} runs with --force-new-cluster (${steps.service.output.forces})."
          - name: earned
            expect:
              that: 'etcd.members[m].earned'
              message: "The host of ${m} does not show it, and would not be believed that it is gone: see `quorate doctor`."
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.enough'
              message: "${m} lacks room for a copy and a restored directory (etcd.backups.min_free), or the disk of its backups is read-only."
    - name: rehearsal
      foreach:                  # one: the leader only where there is no other
        in: >-
          [(etcd.voters.filter(v, !(has(etcd.members[v].leader) && etcd.members[v].leader)) + etcd.voters)[0]]
        as: m
        do:
          - name: room_for_all
            expect:
              that: >-
                steps.hosts_fit.output[m].room.free_bytes
                > (size(etcd.voters) + 2) * (steps.hosts_fit.output[m].room.data_bytes + 134217728)
              message: "${m} lacks room for a copy of each voter and a snapshot."
          - name: snapshot
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 3, delay: 1s, on: [timeout, unavailable, moved]}
          - name: rebuild
            etcd.drill: {member: "${m}", voters: "${size(etcd.voters)}"}
            timeout: 30m

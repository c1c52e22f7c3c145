# yaml-language-server: $schema=../schemas/playbook.schema.json
# Reports each voter's disk latency. It changes nothing, so it needs no approval.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-compare-disks
  description: Report the disk latency of each etcd voter.
spec:
  destroys: nothing
  timeout: 5m
  steps:
    - name: disks
      title: Compare the disks
      foreach:
        in: 'etcd.voters'
        as: m
        do:
          - name: latency
            record:
              note: >-
                Mean latency of ${m}:
                ${has(etcd.members[m].fsync_ms) ? string(etcd.members[m].fsync_ms) + " ms" : "unknown"} for a WAL sync,
                ${has(etcd.members[m].commit_ms) ? string(etcd.members[m].commit_ms) + " ms" : "unknown"} for a commit.
    - name: no_target
      title: Report that no disk is faster
      when: 'size(etcd.fast_disks) == 0'
      record:
        note: >-
          No voter is known to have a fast disk, so moving the leadership would not help. Look for a common cause, such
          as shared storage, an IOPS limit or a heavy writer.
    - name: report
      title: Send the comparison
      when: 'size(etcd.fast_disks) == 0'
      notify:
        text: >-
          No etcd voter is known to have a fast disk, so quorate cannot help by moving the leadership. The latencies are
          saved with this run.

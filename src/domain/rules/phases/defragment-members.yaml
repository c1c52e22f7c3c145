title: Defragment the members
after: [check-defragmentation, compact-history]
switches: [skip_small]
steps:
    # Defragmenting writes a new file beside the old one. Check every member before changing the first. Without
    # hosts, only Prometheus may know the free space, and the engine has asked an operator to check it.
    - name: room
      let:
        is_on_host[m]: '"host_access" in cluster.etcd.capabilities && etcd.members[m].host != ""'
      foreach:
        in: 'etcd.following.filter(m, is_on_host[m] || has(etcd.members[m].disk_free_bytes))'
        as: m
        do:
          - name: disk
            when: 'is_on_host[m]'
            host.file.free_space: {member: "${m}"}
          - name: disk_enough
            let:
              free_on_disk: 'has(steps.disk.output) ? steps.disk.output.data_free_bytes : etcd.members[m].disk_free_bytes'
            expect:
              that: 'free_on_disk > steps.live.output.used / 10 * 11'
              message: >-
                The disk of ${m} is too full to defragment: ${free_on_disk} bytes are free, and the
                defragmented copy needs ${steps.live.output.used} bytes. No member was defragmented.
                Free space on that disk without deleting anything in `member/`.

    # A member that is being defragmented is slow. Alerts about members that are down stay active.
    - name: quiet
      alertmanager.silence:
        alerts: [etcdGRPCRequestsSlow, etcdMemberCommunicationSlow, etcdHighCommitDurations, etcdHighFsyncDurations]
      finally: [{alertmanager.expire: {}}]

    # Stop if any voter falls behind, unless the cluster already rejects writes.
    - name: followers
      foreach:
        in: 'etcd.following.filter(m, !etcd.members[m].leader)'
        as: m
        do:
          - name: defragment
            when: '!(has(params.skip_small) && params.skip_small && m in etcd.unfragmented)'
            etcd.defragment:
              member: "${m}"
              id: "${etcd.members[m].id}"
              wait_for: "${'NOSPACE' in etcd.alarms ? 'member' : 'voters'}"
          - name: freed
            when: 'has(steps.defragment.output)'
            record:
              note: >-
                Defragmenting ${m} freed ${format_bytes(steps.defragment.output.freed)}. Its database now takes
                ${format_bytes(steps.defragment.output.bytes)}.
          - name: skipped
            when: '!has(steps.defragment.output)'
            record: {note: "${m} was skipped, because defragmenting it would free little space."}
          # Continue only when this member is back.
          - name: follows
            wait:
              until: 'etcd.members[m].serving && etcd.members[m].follows'
              timeout: 5m
              poll: 1s
              message: "${m} does not follow the leader after its defragmentation. Check its log."

    # The leader goes last, with any member that has come back meanwhile.
    - name: leader
      foreach:
        in: 'etcd.following.filter(m, !(m in steps.followers.output))'
        as: m
        do:
          - name: move
            when: '!(has(params.skip_small) && params.skip_small && m in etcd.unfragmented)'
            etcd.move_leader:
              member: "${m}"
              wait_for: "${'NOSPACE' in etcd.alarms ? 'member' : 'voters'}"
            retry: {attempts: 5, delay: 1s, on: [timeout, unavailable, other]}
          - name: defragment_last
            when: 'has(steps.move.output)'
            etcd.defragment:
              member: "${m}"
              id: "${etcd.members[m].id}"
              wait_for: "${'NOSPACE' in etcd.alarms ? 'member' : 'voters'}"
          - name: freed_last
            when: 'has(steps.defragment_last.output)'
            record:
              note: >-
                Defragmenting ${m} freed ${format_bytes(steps.defragment_last.output.freed)}. Its database now takes
                ${format_bytes(steps.defragment_last.output.bytes)}.
          - name: skipped_last
            when: '!has(steps.defragment_last.output)'
            record: {note: "${m} was skipped, because defragmenting it would free little space."}
          - name: follows_again
            wait:
              until: 'etcd.members[m].serving && etcd.members[m].follows'
              timeout: 5m
              poll: 1s
              message: "${m} does not follow the leader after its defragmentation. Check its log."
    - name: disarm
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.disarm_alarm: {alarm: NOSPACE}
    - name: writable
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
    - name: left_out
      foreach:
        in: 'etcd.voters.filter(m, !(m in steps.followers.output) && !(m in steps.leader.output))'
        as: m
        do:
          - name: report
            record:
              note: >-
                ${m} was not following the leader and was not defragmented. When it returns, its database may raise the
                NOSPACE alarm and trigger this repair again. To avoid that, run `etcdctl defrag` on ${m} as soon as it
                is back.
    - name: learners
      foreach:
        in: 'etcd.members.filter(m, has(etcd.members[m].learner) && etcd.members[m].learner)'
        as: m
        do:
          - name: report_learner
            record: {note: "${m} is a learner, and was not defragmented."}

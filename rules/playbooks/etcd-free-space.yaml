# yaml-language-server: $schema=../schemas/playbook.schema.json
# The quota is used up: etcd raised the NOSPACE alarm, and refuses every write until somebody makes room.
#
#   ASK - compact - is there room to make - defragment each member, the leader last - disarm - a write is taken
#
# In this order and no other: the quota counts the file, so an alarm that is disarmed before every member's file is
# small again comes back with the next write. Nothing is restarted and no key is lost. What goes, and cannot be brought
# back, is history: whoever watches or lists from a revision before the last `keep` is told that it was compacted and
# lists anew, as every five minutes where Kubernetes' API servers compact. A member does not answer while it is
# defragmented, some seconds for each GB. Where it stops half way, nothing needs to be taken back.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-free-space
  description: Make room in an etcd that refuses writes because its quota is used up (NOSPACE).
spec:
  destroys: nothing
  params:
    keep: {type: int, default: 1000, min: 0}       # revisions of history; given up, too, where they alone fill the quota
  timeout: 2h
  steps:
    - name: ask
      approve: {show: [evidence, commands]}

    - name: spare
      expect:
        that: '"NOSPACE" in etcd.alarms || (etcd.verdict in ["healthy", "single"] && etcd.has_quorum)'
        message: >-
          The cluster has room, and not all its voters: a member that is defragmented does not answer, and may be the one
          too many. Nothing was changed. Bring back who is down first.
    - name: compact
      etcd.compact: {keep: "${params.keep}"}
    - name: compacted
      record:
        note: "History before the last ${params.keep} revisions is compacted. That stays so, however this run ends."
    - name: kept
      etcd.space: {}
    - name: compact_all
      when: 'has(steps.kept.output.quota) ? steps.kept.output.used > steps.kept.output.quota / 10 * 8 : "NOSPACE" in etcd.alarms'
      etcd.compact: {}
    - name: all_compacted
      when: 'has(steps.compact_all.output)'
      record:
        note: "The store was still nearly full, or had its alarm and no known quota: all history is compacted, also the last ${params.keep} revisions."
    - name: live
      etcd.space: {}
    - name: fits
      expect:
        that: '!has(steps.live.output.quota) || steps.live.output.used < steps.live.output.quota / 10 * 9'
        message: >-
          The keys themselves fill the quota: ${steps.live.output.used} of ${steps.live.output.quota} bytes are in use
          without any history. Start every member, one after the other, with a larger --quota-backend-bytes (8 GiB at
          most), or delete what is not needed; then run this again, or `etcdctl alarm disarm`. Find out who writes so much.

    # A defragmented file is written beside the old one. Asked of all before the first.
    - name: room
      foreach:
        in: 'etcd.voters.filter(m, has(etcd.members[m].follows) && etcd.members[m].follows)'
        as: m
        do:
          - name: disk
            host.file.free_space: {member: "${m}"}
          - name: disk_enough
            expect:
              that: 'steps.disk.output.data_free_bytes > steps.live.output.used / 10 * 11'
              message: >-
                The disk of ${m} is full: ${steps.disk.output.data_free_bytes} bytes are free beside its data, and a
                defragmented copy takes ${steps.live.output.used}. The history is compacted; nothing else was done. Make
                room on that disk, but not in `member/`.

    - name: quiet                      # a member that is defragmented is slow, and says so; that one is down is not silenced
      alertmanager.silence:
        alerts: [etcdGRPCRequestsSlow, etcdMemberCommunicationSlow, etcdHighCommitDurations, etcdHighFsyncDurations]
      finally: [{alertmanager.expire: {}}]

    - name: followers
      foreach:
        in: 'etcd.voters.filter(m, has(etcd.members[m].follows) && etcd.members[m].follows && !etcd.members[m].leader)'
        as: m
        do:
          - name: defragment
            etcd.defragment: {member: "${m}"}
          - name: follows              # one at a time: the next one only when this one is there again
            wait: {until: 'etcd.members[m].serving && etcd.members[m].follows', timeout: 5m, poll: 1s}
    - name: leader                     # and whoever came back meanwhile
      foreach:
        in: 'etcd.voters.filter(m, has(etcd.members[m].follows) && etcd.members[m].follows && !(m in steps.followers.output))'
        as: m
        do:
          - name: move
            etcd.move_leader: {member: "${m}"}
            retry: {attempts: 5, delay: 1s, on: [timeout, unavailable, other]}
          - name: defragment_last
            etcd.defragment: {member: "${m}"}
          - name: follows_again
            wait: {until: 'etcd.members[m].serving && etcd.members[m].follows', timeout: 5m, poll: 1s}

    - name: disarm
      etcd.disarm_alarm: {alarm: NOSPACE}
    - name: writable
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
    - name: soon               # said while there is time: next time the keys may fill it, and nothing here helps
      when: 'has(steps.live.output.quota) && steps.live.output.used > steps.live.output.quota / 2'
      record:
        note: "There is room again, but not for long: ${has(steps.compact_all.output) ? 'the keys alone take' : 'the keys and their last revisions (`--set keep=0` gives those up) take'} ${steps.live.output.used} of ${steps.live.output.quota} bytes. Find out who writes so much and delete what is not needed, or start every member, one after the other, with a larger --quota-backend-bytes (8 GiB at most)."
    - name: left_out
      foreach:
        in: 'etcd.voters.filter(m, !(m in steps.followers.output) && !(m in steps.leader.output))'
        as: m
        do:
          - name: report
            record:
              note: "${m} did not take part and was not defragmented: when it is back, its file may raise the alarm again. Then this is done again; or `etcdctl defrag` it at once."
  verify: '!("NOSPACE" in etcd.alarms)'

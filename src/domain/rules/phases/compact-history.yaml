title: Compact the history
before: [defragment-members]
needs_approval: true
steps:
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

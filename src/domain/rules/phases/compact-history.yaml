title: Compact the history
before: [defragment-members]
needs_approval: true
steps:
    - name: spare
      expect:
        that: '"NOSPACE" in etcd.alarms || (etcd.verdict in ["healthy", "single"] && etcd.has_quorum)'
        message: >-
          A voter is down and there is no NOSPACE alarm. Defragmenting blocks a member and could cost the quorum, so
          nothing was changed. Bring the voter back first.
    - name: compact
      etcd.compact: {keep: "${params.keep}"}
    - name: compacted
      record:
        note: "The history before the last ${params.keep} revisions was compacted. Compaction cannot be rolled back."
    - name: kept
      etcd.space: {}
    - name: compact_all
      when: 'has(steps.kept.output.quota) ? steps.kept.output.used > steps.kept.output.quota / 10 * 8 : "NOSPACE" in etcd.alarms'
      etcd.compact: {}
    - name: all_compacted
      when: 'has(steps.compact_all.output)'
      record:
        note: >-
          All history was compacted, including the last ${params.keep} revisions. The database was still nearly full, or
          had a NOSPACE alarm and an unknown quota.
    - name: live
      etcd.space: {}
    - name: fits
      expect:
        that: '!has(steps.live.output.quota) || steps.live.output.used < steps.live.output.quota / 10 * 9'
        message: >-
          Live keys fill the quota: ${steps.live.output.used} of ${steps.live.output.quota} bytes are in use without any
          history. Restart the members one at a time with a larger --quota-backend-bytes (at most 8 GiB), or delete
          unneeded keys. Then run this playbook again or run `etcdctl alarm disarm`, and find the source of the growth.

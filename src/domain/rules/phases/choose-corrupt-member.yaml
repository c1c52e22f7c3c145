title: Find the corrupt member by a majority of hashes
before: [disarm-corrupt-alarm]
steps:
    # The alarm blocks writes, so the hashes stay the same until the end of the repair.
    - name: alarmed
      expect:
        that: '"CORRUPT" in etcd.alarms'
        message: "etcd has no CORRUPT alarm. Nothing was changed."
    - name: all_follow
      expect:
        that: 'etcd.has_quorum && size(etcd.not_following) == 0'
        message: >-
          A voter does not follow the leader, so the voters cannot be compared. Nothing was changed. Run
          `quorate clusters ${cluster.name}` to see every member.

    # The member ID in the alarm can be wrong, so it is ignored.
    - name: corrupt
      etcd.find_corrupt: {}
      retry: {attempts: 5, delay: 1s, on: [moved, timeout, unavailable]}
    - name: finding
      let:
        culprit: 'steps.corrupt.output.member'
      record:
        note: >-
          ${culprit == "" ? "All voters have the same data, so no member is replaced" : culprit + " was found corrupt,
          because a majority of the voters had other data"}: ${steps.corrupt.output.hashes}.

title: Check the voters
after: [report-sizes]
before: [defragment-members]
needs_approval: true
steps:
    - name: all_follow
      expect:
        that: 'size(etcd.not_following) == 0'
        message: >-
          Not every voter follows the leader. Defragmenting blocks a member and could cost the quorum, so nothing was
          changed. Bring back ${etcd.not_following.join(", ")} first.
    - name: live
      etcd.space: {}

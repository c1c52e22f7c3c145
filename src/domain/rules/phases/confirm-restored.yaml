title: Confirm the new cluster and record the loss
after: [start-restored, start-restored-pod]
steps:
    - name: single
      wait:
        until: >-
          size(etcd.voters) == 1
          && etcd.members[chosen.member].leader
          && etcd.members[chosen.member].id == restored.member_id
          && etcd.members[chosen.member].revision >= restored.revision
        timeout: 2m
        poll: 100ms
        message: "${chosen.member} did not become the leader of the restored cluster. Check its log, then resume."
    - name: loss
      record:
        loss: {survivor: "${chosen}", rebuilt: "${restored}"}
    - name: writable
      call: {playbook: etcd-make-writable, with: {member: "${chosen.member}"}}

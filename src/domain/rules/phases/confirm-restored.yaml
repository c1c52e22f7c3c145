title: Confirm the new cluster and record the loss
after: [start-restored, start-restored-pod]
steps:
    - name: single
      let:
        survivor: 'etcd.members[chosen.member]'
        leads_alone: 'size(etcd.voters) == 1 && survivor.leader'
        has_restored_data: 'survivor.id == restored.member_id && survivor.revision >= restored.revision'
      wait:
        until: 'leads_alone && has_restored_data'
        timeout: 2m
        poll: 100ms
        message: "${chosen.member} did not become the leader of the restored cluster. Check its log, then resume."
    - name: loss
      record:
        loss: {survivor: "${chosen}", rebuilt: "${restored}"}
    - name: writable
      call: {playbook: etcd-make-writable, with: {member: "${chosen.member}"}}

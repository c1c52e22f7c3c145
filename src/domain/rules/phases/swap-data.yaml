title: Put the restored data in place
after: [restore-survivor, restore-backup]
steps:
    - name: swap_out
      etcd.data_out: {member: "${chosen.member}", to: old}
      undo: [{etcd.data_in: {member: "${chosen.member}", from: old}}]

    # The rollback masks it again, because a failed start may have removed the mask.
    - name: swap_in
      etcd.data_in: {member: "${chosen.member}", from: new}
      undo:
        - host.service.mask: {member: "${chosen.member}"}
        - etcd.data_out: {member: "${chosen.member}", to: new}

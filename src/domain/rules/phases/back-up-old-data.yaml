title: Back up the survivor's old data
after: [verify-cluster]
steps:
    - name: late_copy
      when: '!has(steps.copy.output)'
      etcd.data_copy: {member: "${chosen.member}", from: old, to: backup}
      timeout: 20m
      on_error: continue
    - name: not_copied
      when: '!has(steps.copy.output) && !has(steps.late_copy.output)'
      record:
        note: "The old data of ${chosen.member} could not be copied to the backup folder. It remains in ${steps.swap_out.output.path}."

title: Move the pod's old data aside
after: [retire-pod]
before: [add-cleared-pod]
steps:
    - name: open
      statefulset.open: {member: "${params.member}"}
    - name: old_data
      etcd.data_out: {member: "${params.member}", to: old}
    - name: kept
      when: 'steps.old_data.output.had_data'
      record:
        note: >-
          The old data of ${params.member} is kept in ${steps.old_data.output.path} on its volume. Delete it when you no
          longer need it.

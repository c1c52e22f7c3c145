title: Start the restored member
after: [restore-pod, restore-pod-backup]
steps:
    # The point of no return: clients can write to the new cluster from here.
    - name: start
      irreversible: true
      statefulset.start: {member: "${chosen.member}"}

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Adds a stopped StatefulSet pod whose volume is empty. The playbooks that hold the StatefulSet call this one.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-join-pod
  description: Add an empty StatefulSet pod as a learner and promote it.
spec:
  helper: true
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to add."}
    source: {type: member, required: true, description: "A voter whose revision the learner must reach."}
    peers: {type: string, default: "", description: "Its peer URLs; by default those in the inventory."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Add the member as a learner, start its pod with the join flags, and wait until it has caught up.
    - use: add-learner-pod

    # Replace the pod with one from the original template, then promote it.
    - use: promote-learner-pod

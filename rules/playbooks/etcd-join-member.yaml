# yaml-language-server: $schema=../schemas/playbook.schema.json
# Adds a member whose data directory is empty. Other playbooks call this one after they have moved the old data aside.
# If the join fails, the learner is stopped and removed, and its data is moved to .quorate/<run>/failed.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-join-member
  description: Add an empty member as a learner and promote it.
spec:
  helper: true
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to add."}
    source: {type: member, required: true, description: "A voter whose revision the learner must reach."}
    peers: {type: string, default: "", description: "Its peer URLs; by default those in the inventory."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
    on_trial: {type: bool, default: false,
      description: "Whether the caller's rollback removes even a healthy new voter."}
    unmounted: {type: bool, default: false, description: "Whether the volume that held its data was given up."}
  timeout: 1h
  steps:
    # Add the member as a learner, start it, and wait until it has caught up.
    - use: add-learner

    # Promote it, and wait until it votes.
    - use: promote-learner

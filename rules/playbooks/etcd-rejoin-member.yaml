# yaml-language-server: $schema=../schemas/playbook.schema.json
# Adds a member of the inventory that is not in the cluster, or that was added but never started. Its old data is moved
# to .quorate/<run>/old. Data of an unknown cluster is left alone. For a lost voter, use etcd-replace-member.
# A member that an operator or node-join-revert removed is added only by a manual run.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-rejoin-member
  description: Add a missing member back to the etcd cluster.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to add back."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Check that the cluster can take a member, and that the member's host is ready.
    - use: check-rejoin

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Stop the member and move its data aside. Removing a stale entry from the member list is the point of no return.
    - use: clear-member

    # Add the member, then compare all members.
    - use: add-cleared-member
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive'
    message: "${params.member} is not a live voter. Check its log."

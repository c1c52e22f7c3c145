# yaml-language-server: $schema=../schemas/playbook.schema.json
# Replaces a voter whose machine is permanently lost with a member on another host. The inventory must name the new
# member. The loss must be proven or attested.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-move-member
  description: Replace a permanently lost etcd voter with a member on another host.
spec:
  destroys: member
  params:
    old: {type: voter, required: true, description: "The peer URL of the lost voter, as `quorate clusters` lists it."}
    also: {type: voters, default: [], description: "Other lost voters; etcd-rejoin-member adds their successors."}
    member: {type: string, required: true, description: "The new member, from the inventory."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Check that the cluster can do without the old voter and that the new host is ready. Snapshot the leader.
    - use: check-move

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # POINT OF NO RETURN. Remove the lost voters, and empty the new member's data directory.
    - use: retire-old-member

    # Add the new member, then compare all members.
    - use: add-new-member
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive && steps.compare.output.equal'
    message: "${params.member} is not a live voter with the same data as the others. Run `quorate clusters ${cluster.name}` to see every member."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Replaces a permanently lost voter on its own host, while the other voters have a quorum. The loss must be proven or
# attested. Any remaining data is moved to .quorate/<run>/old. etcd-replace-corrupt-member calls this playbook for a
# voter that is still running.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-replace-member
  description: Replace an etcd voter whose data is lost or damaged. The others keep serving, and any old data is kept.
spec:
  destroys: member
  params:
    member: {type: member, required: true, description: "The member to replace."}
    also: {type: voters, default: [], description: "Other lost voters; one on an unreachable host is only removed."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  let:
    others_are_back: 'params.also.all(m, !(m in steps.away.output) || m in etcd.voters)'
  steps:
    # Check that the cluster can do without the member and that its host is ready. Snapshot the leader.
    - use: check-replacement

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # POINT OF NO RETURN. Remove the lost voters from the cluster, and move their data aside.
    - use: retire-member

    # Add them back one at a time, then compare all members.
    - use: add-member
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive && others_are_back'
    message: "A replaced member is not a live voter. Run `quorate clusters ${cluster.name}` to see every member."

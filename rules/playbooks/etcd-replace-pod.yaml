# yaml-language-server: $schema=../schemas/playbook.schema.json
# Replaces one permanently lost voter of a StatefulSet, while the other voters have a quorum. The loss must be proven or
# attested. No other pod is restarted. Any remaining data is moved to .quorate/<run>/old on the pod's volume.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-replace-pod
  description: Replace the etcd voter of a StatefulSet pod that has lost its data.
spec:
  destroys: member
  params:
    member: {type: member, required: true, description: "The member to replace."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Check that the other voters are healthy, and that the pod has a volume and can be replaced.
    - use: check-pod

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_lost
      title: Check that the member is still lost
      expect:
        that: 'params.member in etcd.lost'
        message: "${params.member} is not a permanently lost voter. Nothing was changed."

    # POINT OF NO RETURN. Pause GitOps, keep etcd from starting in the pod, and remove the member.
    - use: retire-pod

    # Move its data aside, add it as a learner, promote it, then compare all members.
    - use: clear-pod
    - use: add-cleared-pod
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive'
    message: "${params.member} is not a live voter. Check the pod ${params.member} and its log."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Adds a StatefulSet pod that is not in the cluster, is a learner, or was added but never started. No other pod is
# restarted. Its old data is moved to .quorate/<run>/old on its volume. For a lost voter, use etcd-replace-pod.
# A member that an operator removed is added only by a manual run.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-rejoin-pod
  description: Add a StatefulSet pod back to the etcd cluster.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to add back."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Check that the voters are healthy, and that the pod has a volume and can be replaced.
    - use: check-pod
    - name: missing
      title: Check that the member is missing
      expect:
        that: '(params.member in etcd.joinable || params.member in etcd.promotable) && !has(etcd.members[params.member].taken)'
        message: >-
          ${params.member} is already a voter or is joining, or another etcd serves at its address. Nothing was changed.

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_missing
      title: Check that it is still missing
      expect:
        that: '(params.member in etcd.joinable || params.member in etcd.promotable) && !has(etcd.members[params.member].taken)'
        message: >-
          ${params.member} is now a voter or is joining, or another etcd serves at its address. Nothing was changed.

    # POINT OF NO RETURN. Pause GitOps, keep etcd from starting in the pod, and remove its entry from the member list.
    - use: retire-pod

    # Move its data aside, add it as a learner, promote it, then compare all members.
    - use: clear-pod
    - use: add-cleared-pod
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive'
    message: "${params.member} is not a live voter. Check the pod ${params.member} and its log."

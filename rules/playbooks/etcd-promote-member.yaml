# yaml-language-server: $schema=../schemas/playbook.schema.json
# Promotes a learner that was left running. Until then it cannot vote, and no other member can be added.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-promote-member
  description: Promote a running etcd learner to voter.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The learner to promote."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 30m
  steps:
    - name: fit
      title: Check the learner
      expect:
        that: 'etcd.verdict in ["healthy", "degraded"] && etcd.members[params.member].learner && etcd.members[params.member].alive'
        message: "${params.member} is not a running learner of a cluster that has quorum. Nothing was changed."
    - name: caught_up
      title: Wait for the learner to catch up
      wait:
        until: 'etcd.leaders.exists(v, etcd.members[params.member].revision + params.max_lag >= etcd.members[v].revision)'
        timeout: 20m
        poll: 1s
        message: "${params.member} did not catch up with the leader. Check its log and its connection to the leader."
    - name: promote
      title: Promote the learner
      etcd.member_promote: {id: "${etcd.members[params.member].id}"}
      retry: {attempts: 60, delay: 500ms, on: [not_in_sync, timeout, unavailable]}
  verify:
    that: 'params.member in etcd.voters && etcd.members[params.member].alive'
    message: "${params.member} is not a live voter. Check its log."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Moves the leadership off a slow disk. The slow member keeps voting, but the faster voters can commit without it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-move-leader
  description: Move the etcd leadership to a voter with a fast disk.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The slow leader."}
  timeout: 2h
  steps:
    - name: ask
      approve: {show: [evidence, commands]}
    - name: has_target
      title: Check for a faster voter
      expect:
        that: 'etcd.fast_disks.exists(m, m != params.member)'
        message: >-
          No other voter is known to have a fast disk, so the leadership was not moved. Compare the disks with
          `quorate run etcd-compare-disks --cluster ${cluster.name} --reason '…'`.
    - name: move
      title: Move the leadership
      etcd.move_leader:
        member: "${params.member}"
        among: "${etcd.fast_disks}"
        wait_for: voters
      retry: {attempts: 5, delay: 1s, on: [timeout, unavailable, other]}
    - name: advice
      title: Advise on the slow disk
      record: {note: "The disk of ${params.member} was not repaired. Find what else uses it, or replace it."}
  verify:
    that: 'size(etcd.leaders) == 1 && !(params.member in etcd.leaders)'
    message: "${params.member} is the leader again, or there is none. Run `quorate clusters ${cluster.name}`."

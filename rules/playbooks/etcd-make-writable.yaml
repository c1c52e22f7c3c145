# yaml-language-server: $schema=../schemas/playbook.schema.json
# A cluster of one member that was just built takes writes. Called by the playbooks that build one.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-make-writable
  description: Disarm the alarms that a rebuilt cluster has inherited, and prove that it takes writes.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true}
  timeout: 1h
  steps:
    # Alarms travel in snapshots, and while one is raised nobody can write. CORRUPT is about a member whose data was not
    # chosen. NOSPACE is disarmed last: the quota counts the file. Keys that fill it park the run at `writable`.
    - name: disarm_corrupt
      when: '!has(etcd.alarms) || "CORRUPT" in etcd.alarms'
      etcd.disarm_alarm: {alarm: CORRUPT}
    - name: compact
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.compact: {}
    - name: defragment
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.defragment: {member: "${params.member}"}
    - name: disarm_space
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.disarm_alarm: {alarm: NOSPACE}
    - name: writable
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Makes a restored cluster accept writes. Snapshots include alarms, and any alarm blocks writes.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-make-writable
  description: Clear the alarms of a rebuilt cluster and test a write.
spec:
  helper: true
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The restored member."}
  timeout: 1h
  steps:
    # A CORRUPT alarm is about a member whose data was not chosen.
    - name: disarm_corrupt
      title: Disarm the CORRUPT alarm
      when: '!has(etcd.alarms) || "CORRUPT" in etcd.alarms'
      etcd.disarm_alarm: {alarm: CORRUPT}

    # The quota counts the file size, so shrink the file before disarming NOSPACE.
    - name: compact
      title: Compact the history
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.compact: {}
    - name: defragment
      title: Defragment the database
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.defragment: {member: "${params.member}"}
    - name: disarm_space
      title: Disarm the NOSPACE alarm
      when: '!has(etcd.alarms) || "NOSPACE" in etcd.alarms'
      etcd.disarm_alarm: {alarm: NOSPACE}

    # If the keys alone fill the quota, the run parks here.
    - name: writable
      title: Test a write
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Clears a CORRUPT alarm by replacing the one voter whose data differs from a majority. That member's data is moved to
# .quorate/<run>/old. If all voters agree, the alarm is only disarmed. In any other case, nothing is changed.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-replace-corrupt-member
  description: Replace the etcd member whose data differs from the majority, then clear the CORRUPT alarm.
spec:
  destroys: member
  timeout: 2h
  steps:
    # Hash every voter twice, and find the one that differs.
    - use: choose-corrupt-member

    # Request approval, and move the leadership to the majority. POINT OF NO RETURN: remove the member, keep its data,
    # and add it back as a learner.
    - name: replace
      title: Replace the corrupt member
      when: 'steps.corrupt.output.member != ""'
      call: {playbook: etcd-replace-member, with: {member: "${steps.corrupt.output.member}"}}

    # Disarm the alarm once all voters agree, and test a write.
    - use: disarm-corrupt-alarm
  verify:
    that: '!("CORRUPT" in etcd.alarms)'
    message: "The CORRUPT alarm is back. Search the leader's log for the hashes that it compared."

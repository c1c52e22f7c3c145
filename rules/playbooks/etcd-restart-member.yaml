# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts a member that is running but hangs or finds no leader, while the others have a quorum. Its data is not
# touched. A member that is waiting for its disk is left alone, because it would wait again.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restart-member
  description: Restart an unresponsive etcd member.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to restart."}
  timeout: 20m
  steps:
    # Check that the member has its own data and could be started again.
    - use: check-restart

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Stop it, start it, and wait until it follows the leader.
    - use: restart-member
  verify:
    that: 'etcd.members[params.member].follows'
    message: "${params.member} does not follow the leader. Check its log."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Checks that a member can join on its host. The playbooks that add a member call this one before the approval, and
# again after it, because an operator may have changed the host meanwhile.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-check-place
  description: Check that a member can join on its host.
spec:
  helper: true
  destroys: nothing
  params:
    member: {type: string, required: true, description: "The member that is to join."}
    new: {type: bool, default: false, description: "Whether the member has never run on this host."}
    database: {type: int, default: 0, min: 0, description: "The size of the database in bytes, if known."}
  timeout: 10m
  steps:
    # Check the member's volume, its service, whose data is there, its free space and its quota.
    - use: check-place

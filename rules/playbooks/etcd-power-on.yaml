# yaml-language-server: $schema=../schemas/playbook.schema.json
# Switches on the hosts of missing voters. They still have their data, so this loses nothing.
# A host stays off if its member was given up, or if its node is cordoned or out of service.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-power-on
  description: Power on the hosts of the missing etcd members.
spec:
  destroys: nothing
  params:
    all: {type: bool, default: false, description: "Whether to wait until every such member follows the leader."}
  timeout: 30m
  steps:
    # Switch the hosts on, and wait for a quorum.
    - use: power-on-members
  verify:
    that: 'etcd.has_quorum'
    message: "The cluster has no quorum. Run `quorate clusters ${cluster.name}` to see every member."

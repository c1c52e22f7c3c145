# yaml-language-server: $schema=../schemas/playbook.schema.json
# Starts the members that have exited but still have their data, which is the most common cause of a lost quorum.
# Nothing is stopped, moved or rebuilt. A member that does not start is reported, and the run continues without it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-start-members
  description: Start the stopped etcd members that still have their data.
spec:
  destroys: nothing
  params:
    members: {type: list, default: [], description: "The members to start; by default all that are down."}
    all: {type: bool, default: false, description: "Whether to wait until every started member follows the leader."}
  timeout: 10m
  steps:
    # Check that no member's data was replaced, and read how far each WAL goes.
    - use: check-logs

    # Start the members, and wait for a quorum. One that lags waits until it cannot outvote the best member.
    - use: start-in-order
  verify:
    that: 'etcd.has_quorum'
    message: "The cluster has no quorum. Run `quorate clusters ${cluster.name}` to see every member."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Cleans up after someone else's failed join, which left a node that is never ready or a member that does not take part.
# A node with the annotation quorate.dev/keep-services: "true" keeps its kubelet and its certificates.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-join-revert
  description: Remove the node and etcd member left by a failed join.
spec:
  destroys: nothing
  params:
    host: {type: host, required: true, description: "The host, from the inventory."}
    node: {type: string, required: true, description: "The name of the node that failed to join."}
    datastore: {type: string, default: etcd, pattern: "etcd|external|dqlite",
      description: "etcd, external or dqlite. With dqlite, the host's directory is moved aside."}
    max_age: {type: duration, default: 6h, description: "An older node is refused, because it did not fail to join."}
  timeout: 1h
  steps:
    # Check that the node is new and not ready, and that etcd can do without its member.
    - use: check-failed-join

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # POINT OF NO RETURN. With `datastore: etcd`, remove the host's member and move its data aside.
    - use: remove-joined-member

    # Stop the kubelet, run /etc/quorate/leave on the host to move its files aside, and delete the node.
    - use: clean-up-node
  verify:
    that: 'steps.member.output.all(m, has(etcd.voters) && !has(etcd.members[m].started))'
    message: "The member of ${params.host} is still in the member list. Run `quorate clusters ${cluster.name}` to see every member."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Joins a prepared host as a node, and as an etcd voter if the inventory has a member on it. Put its certificates,
# kubeconfig and manifests in place first, for example with kubeadm's phases.
#
#   quorate run node-join --cluster NAME --set host=h4 --set node=n4 --reason '…'
#
# There is no point of no return, so any failure is rolled back. The member then stays masked, and its data is moved to
# .quorate/<run>/failed. If part of the rollback fails, the run parks and lists what is left.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-join
  description: Join a host as a Kubernetes node and etcd member.
spec:
  destroys: nothing
  params:
    host: {type: host, required: true, description: "The host, from the inventory."}
    node: {type: string, required: true, description: "The name that the node will have."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # Check that the host is unused, and that the cluster can take a member.
    - use: check-join

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Add and promote the etcd member, start the kubelet, and wait until the node is ready.
    - use: join-node

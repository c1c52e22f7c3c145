# Canonical Kubernetes keeps its own list of nodes in k8sd, which refuses a new join under the name of a failed one.
# This hook removes that entry after node-join-revert has cleaned up the node.
#
# Tested only on a stand-in for the `k8s` command, not on Canonical Kubernetes.
#
# Name a healthy control plane host in the cluster's entry:  labels: {k8sd_host: h1}
apiVersion: quorate/v1
kind: Hook
metadata: {name: remove-k8sd-membership, description: Remove a failed joiner from k8sd's cluster.}
spec:
  playbook: node-join-revert
  after: clean-up-node
  steps:
    # A node that kept its kubelet has not left. `--force` is needed because the node no longer answers.
    - name: k8sd_membership
      when: 'has(cluster.labels.k8sd_host) && has(steps.kubelet.output)'
      on_error: continue
      host.run:
        host: "${cluster.labels.k8sd_host}"
        argv: [/snap/bin/k8s, remove-node, --force, --, "${params.node}"]
        changes: service
      timeout: 5m
    - name: k8sd_membership_left
      when: 'has(cluster.labels.k8sd_host) && !has(steps.k8sd_membership.output)'
      record:
        note: >-
          k8sd may still list ${params.node}. Before it joins again, run `k8s remove-node --force ${params.node}` on
          ${cluster.labels.k8sd_host}.

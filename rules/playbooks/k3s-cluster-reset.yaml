# yaml-language-server: $schema=../schemas/playbook.schema.json
# Rebuilds the embedded etcd of k3s with `k3s server --cluster-reset`. Like etcd-force-new-cluster, it keeps the cluster
# ID, so etcd-rebuild-hosts is safer. The reset also clears the API server addresses, and rewrites the certificates and
# the node password.
#
#   quorate run k3s-cluster-reset --cluster NAME --reason '…'
#
# The reset runs on a copy of the survivor's data, before the point of no return. Install deploy/hooks/k3s-service as
# /etc/quorate/k3s-service on each host.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: k3s-cluster-reset
  description: Rebuild the embedded etcd of k3s from the best survivor with --cluster-reset.
spec:
  destroys: data
  params:
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    # The first attempt may fail if a k3s server has just restarted.
    - name: rebuild
      title: Reset the cluster
      call:
        playbook: etcd-rebuild-hosts
        with: {force: true, k3s: true, max_lag: "${params.max_lag}"}
    - name: caches
      title: Warn about client caches
      record:
        note: >-
          The cluster kept its ID, and its revision was not raised. The k3s servers were restarted. If writes were lost,
          also restart the k3s agents and any controllers that run as pods, because they may still cache those writes.
  verify:
    that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
    message: "The rebuilt cluster is not healthy. Run `quorate clusters ${cluster.name}` to see every member."

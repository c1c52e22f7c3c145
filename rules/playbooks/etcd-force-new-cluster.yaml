# yaml-language-server: $schema=../schemas/playbook.schema.json
# Rebuilds etcd while keeping its cluster ID and revisions, for clients that depend on them. Prefer etcd-rebuild-hosts,
# which makes old members recognisable and raises the revision above any that clients have seen.
#
#   quorate run etcd-force-new-cluster --cluster NAME --reason '…'
#
# Only an isolated copy of the survivor's data is started with --force-new-cluster, so the flag cannot be left behind.
# The run is refused if unreachable members could return as a quorum, if another minor version wrote the data, or before
# etcd 3.5.22 and 3.6.1 unless `etcd.allow` has force_new_cluster_below_fix.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-force-new-cluster
  description: Rebuild etcd from the best survivor, keeping the cluster ID and revisions.
spec:
  destroys: data
  params:
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  steps:
    - name: rebuild
      title: Rebuild the cluster
      call:
        playbook: etcd-rebuild-hosts
        with: {force: true, max_lag: "${params.max_lag}"}

    # The inventory is tested first, so that the approval request omits this step where it cannot apply.
    - name: control_plane
      title: Restart the control plane
      when: 'cluster.hosts.exists(h, cluster.hosts[h].control_plane) && has(api.servers)'
      call: {playbook: control-plane-restart, with: {}}
    - name: caches
      title: Warn about client caches
      record:
        note: >-
          The cluster kept its ID, and its revision was not raised. If writes were lost, clients may still cache them,
          so restart clients that watch or cache. This run handled the control plane on hosts with
          `control_plane: true`. It did not restart kubelets, or controllers that run elsewhere.
  verify:
    that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
    message: "The rebuilt cluster is not healthy. Run `quorate clusters ${cluster.name}` to see every member."

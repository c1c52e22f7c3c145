# yaml-language-server: $schema=../schemas/playbook.schema.json
# The majority of the voters is gone for good, and the cluster has to keep its id and its revisions: a client or a
# tool depends on them. Mode force; run by hand:
#
#   quorate run etcd-force-new-cluster --cluster NAME --reason …
#
# All other times take etcd-rebuild-hosts. It gives the cluster an id of its own, by which members of the old one are
# told apart, and raises the revision above all that clients ever saw. Here neither is so.
#
# It is that playbook with one step done otherwise: not a snapshot is restored, but a copy of the survivor's own data
# is started with `--force-new-cluster`, in a network of its own, ended, started again without the flag, and put in
# place. The member itself never has the flag: there is none to be left behind, whatever is killed when.
#
# Refused before anything is stopped: where etcd is known to harm what it makes that way (before 3.5.22 and 3.6.1;
# `etcd.allow: [force_new_cluster_below_fix]` accepts it), where it is not of the minor that wrote the data, and where
# members on silent hosts could be a quorum when they come back.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-force-new-cluster
  description: Make a cluster of the best survivor's own data, with its old id and revisions, after the majority is gone for good.
spec:
  destroys: data            # guards: permanence, no_survivor, loss_budget, loss_open, daily_limit, own_store
  params:
    max_lag: {type: int, default: 100, min: 0}             # revisions a learner may lack when it is promoted
  timeout: 1h
  steps:
    - name: rebuild
      call:
        playbook: etcd-rebuild-hosts
        with: {force: true, max_lag: "${params.max_lag}"}
    - name: control_plane     # by the inventory first: then the question does not list what will not be done
      when: 'cluster.hosts.exists(h, cluster.hosts[h].control_plane) && has(api.servers)'
      call: {playbook: control-plane-restart, with: {}}
    - name: caches
      record:
        note: >-
          The cluster kept its id, and its revision was not raised. If writes were lost, clients that saw them go on
          believing in them: restart those that watch or cache. Of Kubernetes, that was done on the hosts with
          `control_plane: true`; kubelets and controllers that run elsewhere are left to you.
  verify: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'

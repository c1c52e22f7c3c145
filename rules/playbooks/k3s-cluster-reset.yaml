# yaml-language-server: $schema=../schemas/playbook.schema.json
# The majority of the servers of k3s is gone for good, and the cluster is to be reset as k3s has it. Run by hand:
#
#   quorate run k3s-cluster-reset --cluster NAME --reason …
#
# `k3s server --cluster-reset` is `--force-new-cluster`, with what k3s does beside: it forgets the addresses of its API
# servers, writes its certificates anew from the store, and takes a new password from its node. So this is
# etcd-force-new-cluster, with its evidence, gate and question, and etcd-rebuild-hosts is the safer way here, too.
#
# The reset is given a copy of the best survivor's data, before the point of no return: where it fails, the survivor is
# started again on its own. It needs deploy/hooks/k3s-service as /etc/quorate/k3s-service on the hosts.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: k3s-cluster-reset
  description: Run k3s server --cluster-reset on a copy of the best survivor's data, and have the other servers join again.
spec:
  destroys: data
  params:
    max_lag: {type: int, default: 100, min: 0}             # revisions a learner may lack when it is promoted
  timeout: 1h
  steps:
    - name: rebuild
      call:
        playbook: etcd-rebuild-hosts
        with: {force: true, k3s: true, max_lag: "${params.max_lag}"}
    - name: caches
      record:
        note: >-
          The cluster kept its id, and its revision was not raised. Its servers were restarted. If writes were lost, restart
          the agents of k3s and the controllers that run as pods, too: they go on believing in them.
  verify: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum'

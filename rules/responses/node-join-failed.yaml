# yaml-language-server: $schema=../schemas/response.schema.json
# A node that is new and never was ready. It is taken back only when a person says so: it may yet come up.
apiVersion: quorate/v1
kind: Response
metadata:
  name: node-join-failed
  description: A node has registered and never became ready.
spec:
  about: etcd                       # its member may be taken out, so the cluster's quorum decides
  subject: [cluster, node]
  signals:
    failed: '{alertname="KubeNodeJoinFailed", node!=""}'
  when: 'signals.failed.firing > 0'
  grace: {for: 2m, samples: 8, max_gap: 30s}
  confirm: 'subject.node in nodes && !nodes[subject.node].ready'
  guards:
    backoff: {initial: 10m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}
  ladder:
    - playbook: node-join-revert
      mode: propose
      with:
        host: "${nodes[subject.node].host}"
        node: "${subject.node}"
        datastore: "${has(cluster.labels.datastore) ? cluster.labels.datastore : 'etcd'}"
      when: 'has(nodes[subject.node].host)'
  approval: {role: approver, timeout: 15m}

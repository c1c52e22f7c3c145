title: Check the StatefulSet and the other voters
steps:
    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally:
        - statefulset.close: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - etcd.unclaim: {}

    # etcd accepts no new member while another voter is down, so the removal would only reduce the cluster.
    - name: others
      expect:
        that: 'etcd.has_quorum && etcd.voters.all(v, v == params.member || v in etcd.following)'
        message: >-
          A voter other than ${params.member} does not follow the leader, and etcd accepts no new member until every
          voter is up. Nothing was changed. Bring that voter back first.
    - name: set
      statefulset.look: {member: "${params.member}"}
      register: set

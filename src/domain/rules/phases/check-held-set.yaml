title: Check the held StatefulSet
before: [grow-set]
steps:
    - name: works
      expect:
        that: 'etcd.verdict in ["healthy", "single"] && etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)'
        message: "Nobody can join while a voter is missing or nobody leads: ${etcd.reason}. Nothing was changed."
    - name: set
      statefulset.look: {around: "${etcd.voters[0]}"}
      register: set
    - name: left_held
      expect: {that: 'set.held', message: "No run has left ${set.name} held. Nothing was changed."}

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally:
        - statefulset.close: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - etcd.unclaim: {}

# yaml-language-server: $schema=../schemas/playbook.schema.json
# A rebuild of a stateful set was given up when its cluster worked already: the set is held, and runs only some pods.
#
#   quorate run etcd-grow-statefulset --cluster NAME --reason …
#
# This takes the set over, has the others join one at a time on empty directories, and lets it go. Then its owner and
# GitOps go on, too. What stood on a volume is renamed to .quorate/<run>/failed there. No voter is touched.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-grow-statefulset
  description: Bring back the pods of a stateful set that a rebuild left held, and let it go.
spec:
  destroys: nothing
  params:
    max_lag: {type: int, default: 100, min: 0}
  timeout: 2h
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
    - name: claim
      etcd.claim: {}
      finally:
        - statefulset.close: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - etcd.unclaim: {}
    - name: ask
      approve: {show: [evidence, commands]}

    # ===== Point of no return: the set is this run's. =====
    - name: hold
      irreversible: true
      statefulset.hold: {}
      finally:
        - statefulset.release: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
    - name: rejoin
      on_error: continue
      foreach:
        in: 'set.outward.filter(turn, !(set.outward[turn] in etcd.voters))'
        as: turn
        until: 'size(steps.rejoin.failed) > 0'           # the set cannot grow past it
        do:
          - name: outside             # somebody may have promoted it since
            expect:
              that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum && !(set.outward[turn] in etcd.voters)'
              message: "The voters have changed, or one of them is missing: ${etcd.reason}."
          - name: away
            when: '!(has(etcd.voters) && set.outward[turn] in etcd.voters)'      # quorate may have been away since that
            statefulset.stop: {member: "${set.outward[turn]}"}
          - name: learner_out         # emptied, it could not go on under its id
            when: 'has(etcd.members[set.outward[turn]].started) && etcd.members[set.outward[turn]].learner'
            etcd.member_remove: {id: "${etcd.members[set.outward[turn]].id}"}
            retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout]}
          - name: open
            statefulset.open: {member: "${set.outward[turn]}"}
          - name: empty
            when: 'steps.open.output.there && !(has(etcd.voters) && set.outward[turn] in etcd.voters)'
            etcd.data_out: {member: "${set.outward[turn]}", to: failed}
          - name: join
            call:
              playbook: etcd-join-pod
              with:
                member: "${set.outward[turn]}"
                source: "${etcd.voters[0]}"
                max_lag: "${params.max_lag}"
    - name: joined
      expect:
        that: 'size(steps.rejoin.failed) == 0'
        message: >-
          The cluster works, without all of its members. ${steps.rejoin.failed.map(turn, set.outward[turn] + ": "
          + steps.rejoin.why[turn]).join("; ")}. Put that right and resume.
    - name: compare
      etcd.compare: {members: "${etcd.voters}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}   # a new voter may be silent for 7 s
  verify: 'etcd.verdict == "healthy" && size(etcd.voters) == size(set.outward) + 1 && steps.compare.output.equal'

title: Add the other pods back
after: [confirm-restored]
before: [verify-cluster]
steps:
    - name: template
      record:
        note: >-
          Once ${set.name} is whole again, and no sooner, see that its manifest starts no pod without data, as `quorate doctor`
          says: else pods that lose their volumes together begin an empty cluster beside this one, or vote in it with nothing.

    # The set cannot grow past a pod that fails to join.
    - name: rejoin
      on_error: continue
      foreach:
        in: 'set.outward.map(turn, turn)'
        as: turn
        until: 'size(steps.rejoin.failed) > 0'
        do:
          # This journal may be an old copy that does not know who has joined since.
          - name: still_out
            require: {check: not-a-voter, member: "${set.outward[turn]}"}
          - name: away
            when: '!(has(etcd.voters) && set.outward[turn] in etcd.voters)'
            statefulset.stop: {member: "${set.outward[turn]}"}
          - name: open_again
            statefulset.open: {member: "${set.outward[turn]}"}
          # Moves aside whatever a pod without data has written.
          - name: empty
            when: 'steps.open_again.output.there && !(has(etcd.voters) && set.outward[turn] in etcd.voters)'
            etcd.data_out: {member: "${set.outward[turn]}", to: failed}
          - name: kept
            when: 'has(steps.empty.output) && steps.empty.output.had_data'
            record:
              note: "${set.outward[turn]} had data when it was to join again; it is kept in ${steps.empty.output.path} of its volume. Unless an earlier try to join left it, it was compared with nothing, and may hold what counts as lost: look into it before the loss is acknowledged."
          - name: join
            call:
              playbook: etcd-join-pod
              with:
                member: "${set.outward[turn]}"
                source: "${chosen.member}"
                peers: "${chosen.peers[set.outward[turn]]}"
                max_lag: "${params.max_lag}"
    - name: joined
      expect:
        that: 'size(steps.rejoin.failed) == 0'
        message: >-
          The cluster works, without all of its members. ${steps.rejoin.failed.map(turn, set.outward[turn] + ": "
          + steps.rejoin.why[turn]).join("; ")}. Put that right and resume.

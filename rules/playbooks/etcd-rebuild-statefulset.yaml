# yaml-language-server: $schema=../schemas/playbook.schema.json
# The majority of the voters is gone for good; the members are the pods of a stateful set.
#
#   look - save - choose - ASK - hold the set - shrink it to the survivor - stop that - restore beside - swap
#   ============================ point of no return: start the survivor's pod ============================
#   prove it - record the loss - grow the set again, learner by learner - compare all - put all back
#
# The survivor keeps its ordinal and its volume: the set shrinks to it from both ends. No claim is deleted; old data is
# renamed to .quorate/<run>/old on its volume. Files are worked on by a pod of ours on that volume.
#
# `force: true` keeps the cluster's id and revisions, behind the gate of etcd-force-new-cluster. The flag is given to a
# copy in that pod, never to the template: none can be left behind, whatever is killed when.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-rebuild-statefulset
  description: Rebuild an etcd stateful set from the best survivor after its majority is gone for good.
spec:
  destroys: data
  params:
    bump: {type: int, default: 1000000000, min: 1000000}
    max_lag: {type: int, default: 100, min: 0}
    force: {type: bool, default: false}
  timeout: 2h
  steps:

    # 1. Look and save. No member is touched.
    - name: evidence
      etcd.assess: {}
    - name: fit                 # retention policy, volumes, owner, autoscaler, silent nodes
      statefulset.look: {}
    - name: claim
      etcd.claim: {}
      finally:
        - statefulset.close: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - etcd.unclaim: {}
    # All of them will be mounted again: one that cannot be would stop the set from growing past it.
    - name: volumes
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].alive || (has(etcd.members[m].data) && etcd.members[m].data == "present"))'
        as: m
        mode: {parallel: 5}
        do:
          - name: open
            statefulset.open: {member: "${m}"}
    - name: save
      on_error: continue        # whose data cannot be read is passed over, and told
      foreach:
        in: 'steps.volumes.output.filter(m, steps.volumes.output[m].open.there)'
        as: m
        do:
          - name: log                                    # where it ends; see `unmoved`
            etcd.log: {member: "${m}"}
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.enough'
              message: "The volume of ${m} lacks room for a copy and a restored directory (etcd.backups.min_free)."
          # One that was restarted without a quorum serves nobody and writes nothing: it is copied as it runs.
          - name: quiet_copy
            when: '!etcd.members[m].serving'
            etcd.data_copy: {member: "${m}", to: scratch}
            timeout: 10m
            retry: {attempts: 3, delay: 2s}
            finally: [{etcd.scratch_stop: {member: "${m}"}}]
          - name: scratch
            when: 'has(steps.quiet_copy.output)'
            etcd.scratch_start: {member: "${m}"}
            retry: {attempts: 5, delay: 2s, on: [refused_by_guard]}     # a pod without data is up for a moment
          - name: snapshot
            etcd.snapshot: {member: "${m}", of: "${has(steps.quiet_copy.output) ? 'scratch' : 'member'}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable]}
    # What serves and was not read may be the best there is, and only a network policy may be in the way.
    - name: all_read
      expect:
        that: 'steps.save.failed.all(m, !etcd.members[m].serving || !(steps.save.kind[m] in ["timeout", "unavailable"]))'
        message: >-
          ${steps.save.failed.map(m, m + ": " + steps.save.why[m]).join("; ")}. Pods with the label
          app.kubernetes.io/name=quorate-volume have to reach the members' client ports. Nothing was changed.
    # So may one that is silent: its copy is not started where it could speak to another member.
    - name: all_copied
      expect:
        that: 'steps.save.failed.all(m, steps.save.kind[m] != "refused_by_guard")'
        message: >-
          ${steps.save.failed.map(m, m + ": " + steps.save.why[m]).join("; ")}. A pod makes none unless its seccomp
          profile allows `unshare`. Allow that in the set's template, with updateStrategy OnDelete. Nothing was changed.
    - name: choose
      etcd.choose_survivor: {among: "${steps.save.output}", unread: "${steps.save.why}"}
      register: chosen
    - name: may_force
      when: 'params.force'
      etcd.may_force: {member: "${chosen.member}"}
    - name: apart               # with the old ids nothing tells an old majority from the new cluster
      when: 'params.force'
      expect:
        that: >-
          chosen.others.filter(m, !(m in steps.volumes.output)
            && !(has(etcd.members[m].permanence) && etcd.members[m].permanence == "disk_gone")).size() < quorum(size(etcd.voters))
        message: "Volumes that were retained could be bound again and be a quorum. Delete them, or rebuild without `force`."
    - name: set
      statefulset.look: {around: "${chosen.member}"}
      register: set

    # 2. Ask, while everything that served still serves.
    - name: ask
      approve: {show: [evidence, loss, commands]}
    - name: still_lost
      expect:
        that: 'etcd.verdict == "lost"'
        message: Quorum is not lost any more. Nothing was changed.

    # 3. Nobody else changes the set, and it shrinks. Where it is not whole again at the end, it stays held and GitOps paused.
    - name: hold
      statefulset.hold: {}
      finally:
        - statefulset.release: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
        - kubernetes.resume_gitops: {}
          retry: {attempts: 10, delay: 2s, on: [timeout, unavailable]}
    - name: gitops
      kubernetes.pause_gitops: {kind: statefulset, namespace: "${set.namespace}", name: "${set.name}"}
    - name: fence
      foreach:
        in: 'set.inward.map(turn, turn)'
        as: turn
        do:
          - name: fence_stop
            statefulset.stop: {member: "${set.inward[turn]}"}
            undo: [{statefulset.start: {member: "${set.inward[turn]}", beside: "${chosen.member}"}}]
          - name: fence_data
            when: 'set.inward[turn] in steps.volumes.output && steps.volumes.output[set.inward[turn]].open.there'
            etcd.data_out: {member: "${set.inward[turn]}", to: old}
            undo:
              - statefulset.open: {member: "${set.inward[turn]}"}
              - etcd.data_in: {member: "${set.inward[turn]}", from: old}
    - name: unmoved             # a log that grew since it was read shows that there was a quorum
      foreach:
        in: 'steps.save.output.map(m, m)'
        as: m
        do:
          - name: log_now
            etcd.log: {member: "${m}"}
          - name: same_log
            expect:
              that: >-
                steps.log_now.output.index == steps.save.output[m].log.index
                && steps.log_now.output.term == steps.save.output[m].log.term
              message: "${m} was written to after it was read: there was a quorum. The next attempt reads it again."

    # 4. Stop the survivor, build the new directory beside the old, swap.
    - name: stop
      statefulset.stop: {member: "${chosen.member}"}
      undo: [{statefulset.start: {member: "${chosen.member}"}}]
    - name: restore
      etcd.restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        to: new
        bump: "${params.bump}"
        peers: "${chosen.peers[chosen.member]}"
        by: "${params.force ? 'force' : 'snapshot'}"
      timeout: 10m
      register: restored
    - name: swap_out
      etcd.data_out: {member: "${chosen.member}", to: old}
      undo:
        - statefulset.open: {member: "${chosen.member}"}
        - etcd.data_in: {member: "${chosen.member}", from: old}
    # Whoever had it run meanwhile, while quorate was away, may have been answered: out of its place nobody writes to it.
    - name: last_log
      etcd.log: {member: "${chosen.member}"}
    - name: still_unmoved
      expect:
        that: >-
          steps.last_log.output.index == steps.save.output[chosen.member].log.index
          && steps.last_log.output.term == steps.save.output[chosen.member].log.term
          && steps.last_log.output.member_id == steps.save.output[chosen.member].log.member_id
        message: "${chosen.member} was written to after its snapshot was taken. Its data is put back, and the next attempt reads it again."
    - name: swap_in
      etcd.data_in: {member: "${chosen.member}", from: new}
      undo:
        - statefulset.open: {member: "${chosen.member}"}
        - etcd.data_out: {member: "${chosen.member}", to: new}
    - name: still_fenced        # people may have built a cluster there since the fence: then its log is read, not the old one
      foreach:
        in: 'steps.save.output.filter(m, m != chosen.member)'
        as: m
        do:
          - name: last_open
            statefulset.open: {member: "${m}"}
          - name: fenced_log
            etcd.log: {member: "${m}"}
          - name: still_empty
            expect:
              that: >-
                steps.fenced_log.output.index == steps.save.output[m].log.index
                && steps.fenced_log.output.term == steps.save.output[m].log.term
                && steps.fenced_log.output.member_id == steps.save.output[m].log.member_id
              message: "${m} has other data since it was fenced, and that may hold writes. Nothing is started."
    - name: last_look
      expect:
        that: 'etcd.verdict == "lost"'
        message: Quorum is not known to be lost any more, so the rebuild is taken back.

    # ===== Point of no return: from here clients may write to the new cluster. =====
    - name: start
      irreversible: true
      statefulset.start: {member: "${chosen.member}"}

    # 5. Prove it, then write down what was lost.
    - name: single
      wait:
        until: >-
          size(etcd.voters) == 1
          && etcd.members[chosen.member].leader
          && etcd.members[chosen.member].id == restored.member_id
          && etcd.members[chosen.member].revision >= restored.revision
        for: 1s
        timeout: 2m
        poll: 500ms
    - name: loss
      record:
        loss: {survivor: "${chosen}", rebuilt: "${restored}"}

    - name: template
      record:
        note: >-
          Once ${set.name} is whole again, and no sooner, see that its manifest starts no pod without data, as `quorate doctor`
          says: else pods that lose their volumes together begin an empty cluster beside this one, or vote in it with nothing.
    - name: writable
      call: {playbook: etcd-make-writable, with: {member: "${chosen.member}"}}

    # 6. The others come back one at a time, as learners, on empty directories. One that fails is taken out again.
    - name: rejoin
      on_error: continue
      foreach:
        in: 'set.outward.map(turn, turn)'
        as: turn
        until: 'size(steps.rejoin.failed) > 0'           # the set cannot grow past it
        do:
          - name: still_out           # a journal that was put back from a copy knows nothing of who joined since
            expect: {that: '!(set.outward[turn] in etcd.voters)', message: "${set.outward[turn]} votes already and is left alone: this run is behind the cluster. Abandon it."}
          - name: away                # does nothing where the fence did it
            when: '!(has(etcd.voters) && set.outward[turn] in etcd.voters)'      # quorate may have been away since that
            statefulset.stop: {member: "${set.outward[turn]}"}
          - name: open_again
            statefulset.open: {member: "${set.outward[turn]}"}
          - name: empty               # what a pod without data has left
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

    # 7. All members hold the same, and a re-added one answers by itself.
    - name: compare
      etcd.compare:
        cluster_id: "${restored.cluster_id}"
        ids: "${[restored.member_id] + steps.rejoin.output.map(m, steps.rejoin.output[m].join.add.id)}"
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}   # a new voter may be silent for 7 s
    - name: same
      expect:
        that: 'steps.compare.output.equal && steps.compare.output.sentinel_read'
        message: Members differ, or others vote than were added. Stop clients, compare by hand; see `quorate runs`.
    - name: still_writable
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}

  verify: 'etcd.verdict == "healthy" && size(etcd.voters) == size(set.outward) + 1'

# yaml-language-server: $schema=../schemas/playbook.schema.json
# No member has data that could be kept. The last resort, by hand and always with a question:
#
#   quorate run etcd-restore-backup --cluster NAME --reason … [--set backup=RUN]
#
#   find the backups - choose the newest - ASK - fence all - restore beside - swap
#   ============ point of no return: start the one restored member ============
#   prove it - record the loss - add the others, one at a time - compare all
#
# All that was written since the backup is lost: the question says from when it is, and how many revisions that is at
# least. It is refused while any voter lives, or may come back: where data is there and of no use, stop the member and
# say so (`quorate attest --despite-data`). That data is moved aside, not deleted. Where the member that is restored
# had some, and quorate is killed in the step `restore`, the run is taken back: order another one.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restore-backup
  description: Rebuild etcd from its newest backup when no member has survived.
spec:
  destroys: data
  params:
    backup: {type: string, default: ""}                    # the run of etcd-backup that made it; else the newest
    bump: {type: int, default: 1000000000, min: 1000000}
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: on_hosts
      expect: {that: 'cluster.etcd.layout != "statefulset"', message: The volumes of a stateful set are not reached by this playbook.}
    - name: evidence
      etcd.assess: {}
    - name: no_survivor
      expect:
        that: 'etcd.voters.all(m, has(etcd.members[m].permanence))'
        message: "A voter lives, or may come back, and holds more than any backup: etcd-rebuild-hosts starts from that. Nothing was changed."
    - name: claim
      etcd.claim: {given_up: "${etcd.voters.filter(m, etcd.members[m].permanence == 'attested')}"}
      finally: [{etcd.unclaim: {}}]
    - name: find
      on_error: continue        # one host with a backup is enough
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
        as: m
        do:
          - name: backup
            etcd.take_backup: {member: "${m}", backup: "${params.backup}"}
    - name: any
      expect:
        that: 'size(steps.find.output) > 0'
        message: 'No host that answers has a backup. ${steps.find.failed.map(m, m + ": " + steps.find.why[m]).join("; ")}.'
    - name: choose
      etcd.choose_survivor: {among: "${steps.find.output}", unread: "${steps.find.why}"}
      register: chosen
    - name: place
      host.service.look: {member: "${chosen.member}"}
    - name: can_start
      expect:
        that: '!has(steps.place.output.unstartable) && !has(steps.place.output.unwritable) && !has(etcd.members[chosen.member].unmounted)'
        message: "${chosen.member} could not be started on what is restored: look at its service, and mount a disk for its data. Nothing was changed."

    - name: logs                # of those that were attested although they have data; see `unmoved`
      on_error: continue
      foreach:
        in: '([chosen.member] + chosen.others).filter(m, hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          - name: lies                # whoever's it is
            host.service.look: {member: "${m}"}
          - name: log
            when: 'steps.lies.output.data == "present"'
            etcd.log: {member: "${m}"}
    - name: all_gone            # data that was moved holds more than any backup; so may a database or a log alone
      foreach:
        in: 'etcd.voters.filter(m, has(etcd.members[m].permanence) && etcd.members[m].permanence == "data_gone")'
        as: m
        do:
          - name: not_moved
            expect:
              that: >-
                m in steps.logs.output && [steps.logs.output[m].lies].all(l, !has(l.repointed) && !has(l.owner)
                  && !(has(l.database) && l.database) && !(has(l.concealed) && l.concealed))
              message: >-
                The data of ${m} may only have been moved: its unit names another directory, is masked or could not be read, or a
                part of the data is there. If so, put `data_dir` and `wal_dir` right. If it is lost:
                `quorate attest ${cluster.name} ${m} --gone --reason …`. Nothing was changed.

    - name: space
      host.file.free_space: {member: "${chosen.member}", database: "${chosen.bytes}"}
    - name: space_enough
      expect:
        that: '!has(steps.space.output.lacks)'
        message: "The backup would be restored on ${chosen.member}: ${steps.space.output.lacks}. Nothing was changed."
    - name: joiners
      call: {playbook: etcd-check-joiners, with: {members: "${chosen.others}", database: "${chosen.bytes}"}}

    - name: ask
      approve: {show: [evidence, loss, commands]}

    - name: place_now           # people may have been at its unit or its disk while the question stood; else see `held`
      when: 'hosts[hosts.of_member(chosen.member)].reachable'
      host.service.look: {member: "${chosen.member}"}
    - name: can_still_start
      expect:
        that: '!has(steps.place_now.output.unstartable) && !has(steps.place_now.output.unwritable) && !has(etcd.members[chosen.member].unmounted)'
        message: "By now ${chosen.member} could not be started on what is restored: look at its service and its disk. Nothing was changed."
    - name: still_lost
      expect:
        that: 'etcd.verdict in ["lost", "single"] && etcd.voters.all(m, has(etcd.members[m].permanence))'
        message: A voter is back. Nothing was fenced.
    - name: fence
      foreach:
        in: '([chosen.member] + chosen.others).filter(m, hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          - name: fence_mask          # quorate may have been away since that: one that is back fails `fence_holds`
            when: 'has(etcd.members[m].permanence)'
            host.service.mask: {member: "${m}"}
            undo: [{host.service.unmask: {member: "${m}"}}]
          - name: fence_stop
            when: 'has(steps.fence_mask.output)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask: {member: "${m}"}
              - host.service.start: {member: "${m}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
          - name: fence_data
            when: 'has(steps.fence_mask.output)'
            etcd.data_out: {member: "${m}", to: old}
            undo: [{etcd.data_in: {member: "${m}", from: old}}]
          - name: fence_proof
            host.service.look: {member: "${m}"}
          - name: fence_holds
            expect:
              that: '!steps.fence_proof.output.running && steps.fence_proof.output.data != "present"'
              message: "${m} runs or has data although it was fenced: somebody else is at work on it."
          - name: was_fenced          # a look that misses it has the mask skipped, too
            expect:
              that: 'has(steps.fence_mask.output)'
              message: "${m} was not seen to be gone for good when it was to be fenced, and could begin a second cluster. Nothing was restored: see that its host answers, and run this again."
          - name: same_place          # data that was moved while the question stood is not gone
            expect:
              that: >-
                (!has(steps.fence_proof.output.repointed) && !(has(steps.fence_proof.output.concealed) && steps.fence_proof.output.concealed))
                || steps.fence_data.output.had_data
                || (has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested")
              message: "The data of ${m} may only have been moved: ${has(steps.fence_proof.output.repointed) ? steps.fence_proof.output.repointed : 'somebody has masked its unit'}. Ask who did it. If the data is lost: `quorate attest`."
    - name: held
      expect:
        that: 'chosen.member in steps.fence.output'
        message: "The host of ${chosen.member}, where the backup would be restored, did not answer when it was to be fenced. Nothing was restored: see that it answers, and run this again."
    - name: fenced
      expect:
        that: 'chosen.others.all(m, m in steps.fence.output || etcd.members[m].permanence == "attested")'
        message: A lost member's host does not answer, and nobody says that it is off. Power it off, then `quorate attest`.
    - name: none_loose          # a word may be of a disk alone: the question said of no host that answered to power it off
      expect:
        that: >-                # even one: without data it counts by its own `initial-cluster`
          chosen.others.all(m, m in steps.fence.output
            || !(m in steps.ask.output.reachable || has(steps.joiners.output.each[m]) || m in steps.joiners.output.unchecked))
        message: >-
          Hosts that answered in this run could not be fenced, and their members could begin a second cluster. Not fenced:
          ${chosen.others.filter(m, !(m in steps.fence.output)).map(m, m + " on " + hosts.of_member(m)).join(", ")}.
          Let quorate in there again, or power them off: the next attempt asks anew.

    # Nobody can write now. While quorate was away, people may have brought members back and stopped them again.
    - name: logs_now
      on_error: continue
      foreach:
        in: 'steps.fence.output.filter(m, has(steps.fence.output[m].fence_data) && steps.fence.output[m].fence_data.had_data)'
        as: m
        do:
          - name: log_now
            etcd.log: {member: "${m}"}
    - name: unmoved
      expect:
        that: >-
          steps.logs_now.failed.all(m, m in steps.logs.failed)
          && steps.logs_now.output.all(m, m in steps.logs.output && has(steps.logs.output[m].log)
            && steps.logs_now.output[m].log_now.index == steps.logs.output[m].log.index
            && steps.logs_now.output[m].log_now.term == steps.logs.output[m].log.term
            && steps.logs_now.output[m].log_now.member_id == steps.logs.output[m].log.member_id)
        message: A member has data that it did not have when this run began, and that may hold more than the backup. It is put back.

    - name: restore
      etcd.restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        to: new
        bump: "${params.bump + (has(chosen.behind) ? chosen.behind : 0)}"
        peers: "${chosen.peers[chosen.member]}"
      timeout: 10m
      register: restored
    - name: swap_in
      etcd.data_in: {member: "${chosen.member}", from: new}
      undo:
        - host.service.mask: {member: "${chosen.member}"}     # a start that took no effect may have lifted it
        - etcd.data_out: {member: "${chosen.member}", to: new}
    - name: still_fenced        # people may have built a cluster there since the fence, and stopped it again
      foreach:
        in: 'chosen.others.filter(m, m in steps.fence.output && hosts[hosts.of_member(m)].reachable)'
        as: m
        do:
          - name: last_proof
            host.service.look: {member: "${m}"}
          - name: still_empty
            expect:
              that: '!steps.last_proof.output.running && steps.last_proof.output.data != "present"'
              message: "${m} runs or has data again since it was fenced, and that may hold writes. Nothing is started."

    # ===== Point of no return: from here clients may write to the new cluster. =====
    - name: start               # without its mask any boot starts it: that is lifted on this side of the line
      irreversible: true
      host.service.start: {member: "${chosen.member}", masked: unmask}
      timeout: 2m
      finally:                  # masked again, it came up late and was read as the cluster: blocked, it stays down after a crash
        - host.service.unmask: {member: "${chosen.member}", whose: ours}
          when: >-
            !has(self.output) && has(etcd.verdict) && etcd.verdict == "single" && has(etcd.id) && etcd.id == restored.cluster_id
            && has(etcd.members[chosen.member].id) && etcd.members[chosen.member].id == restored.member_id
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

    - name: writable
      call: {playbook: etcd-make-writable, with: {member: "${chosen.member}"}}

    - name: rejoin
      on_error: continue    # one bad host must not keep the others out; `verify` still fails
      foreach:
        in: 'chosen.others.filter(m, hosts[hosts.of_member(m)].reachable && (!has(steps.fence.output) || m in steps.fence.output))'
        as: m
        do:
          - name: one_cluster         # where two have a leader, a person says which one lives
            expect: {that: 'etcd.verdict != "unknown"', message: "${m} was not added: ${etcd.reason}."}
          - name: stray
            host.service.look: {member: "${m}"}
          - name: still_out           # people may have brought it back, or this journal is an old copy
            expect:
              that: '(!steps.stray.output.running && steps.stray.output.data != "present") || !(m in etcd.voters)'
              message: "${m} votes already and is left alone: this run is behind the cluster. Abandon it."
          - name: empty_stop          # none begins where the fence did it
            when: 'steps.stray.output.running && !(m in etcd.voters)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
          - name: found
            host.service.look: {member: "${m}"}
          - name: empty_data
            when: '(steps.found.output.data == "present" || has(etcd.voters)) && !(m in etcd.voters)'     # also a part of some
            etcd.data_out: {member: "${m}", to: failed}
          - name: kept
            when: 'has(steps.found.output.data) && steps.found.output.data == "present"'
            record:
              note: "${m} had data again when it was to join; it is kept in ${steps.empty_data.output.path}. Unless an earlier try to join left it, it was compared with nothing, and may hold what counts as lost: look into it before the loss is acknowledged."
          - name: its_room
            host.file.free_space: {member: "${m}", database: "${chosen.bytes}"}
          - name: its_room_enough
            expect:
              that: '!has(steps.its_room.output.lacks)'
              message: "${m} was not added: ${steps.its_room.output.lacks}. Make room, then resume."
          - name: join
            call:
              playbook: etcd-join-member
              with:
                member: "${m}"
                source: "${chosen.member}"
                peers: "${chosen.peers[m]}"
                max_lag: "${params.max_lag}"
                unmounted: "${m in steps.joiners.output.unmounted}"
    - name: left_out
      when: 'chosen.others.exists(m, !(m in steps.rejoin.output) && !(m in steps.rejoin.failed))'
      record:
        note: >-
          Left out, for their hosts do not answer: ${chosen.others.filter(m, !(m in steps.rejoin.output)
          && !(m in steps.rejoin.failed)).join(", ")}. When one is back, etcd-rejoin-member brings it in.
    - name: only_cluster
      expect: {that: 'etcd.verdict != "unknown"', message: "The restored cluster works; not done: ${etcd.reason}."}
    - name: not_lost_again      # nobody could be compared
      expect:
        that: 'size(steps.rejoin.failed) == 0 || etcd.verdict != "lost"'
        message: "The new cluster has lost its quorum: ${etcd.reason}. Start the voters that are down and have their data, and no other, then resume; or give this run up."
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

  # All that answered are back. One that is left alone, the others left out, leads itself.
  verify: >-
    size(steps.rejoin.failed) == 0 && size(etcd.voters) == size(steps.rejoin.output) + 1
    && (etcd.verdict == "healthy" || (size(etcd.voters) == 1 && etcd.members[chosen.member].leader))

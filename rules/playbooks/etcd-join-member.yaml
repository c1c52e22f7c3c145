# yaml-language-server: $schema=../schemas/playbook.schema.json
# A member on an empty directory joins the cluster: as a learner, which votes only once it has what the others
# have. Called by the playbooks that emptied the directory; by itself it repairs nothing.
#
# It leaves the member a voter, or out of the cluster: whatever failed, the learner is stopped, what it had got is
# kept in .quorate/<run>/failed, and then it is removed. One that was left in would block every later join.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-join-member
  description: Add a member on an empty data directory as a learner and promote it.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true}
    source: {type: member, required: true}        # a voter: whose revision the learner has to reach
    peers: {type: string, default: ""}            # its peer URLs as etcd listed them; else the inventory's
    max_lag: {type: int, default: 100, min: 0}    # revisions it may lack when it is promoted
    on_trial: {type: bool, default: false}        # whether a caller that turns back takes out even a voter that works
    unmounted: {type: bool, default: false}       # whether the volume that its data lay on was given up
  timeout: 1h
  steps:
    - name: emptied             # a caller holds the member whose directory it emptied
      expect:
        that: >-
          etcd.members[params.member].held
          || !has(etcd.members[params.member].data) || etcd.members[params.member].data != "present"
        message: "${params.member} has data, and was not added: etcd-rejoin-member asks before it puts that aside."
    - name: quorum_back         # a service may start what has ended; while a host is away this time stands still
      when: 'has(etcd.verdict) && etcd.verdict == "lost" && !has(etcd.members[params.source].permanence)'
      wait: {until: 'etcd.verdict != "lost"', timeout: 30s, poll: 1s}
      on_error: continue
    - name: has_quorum          # else each step below is tried for a quarter of an hour, and nobody is told
      expect:
        that: '!has(etcd.verdict) || etcd.verdict != "lost"'
        message: "${params.member} was not added, for the quorum is lost: ${etcd.reason}. Start the voters that are down and have their data, and no other; or give this run up."
    - name: database
      etcd.space: {}
      on_error: continue        # what keeps it from being read fails the next change, with its retries
    - name: lies                # a run that is resumed begins here, and of one that is held the readings are old
      host.service.look: {member: "${params.member}"}
    - name: still_empty
      expect:
        that: 'steps.lies.output.data != "present"'
        message: >-
          ${params.member} has data again, and was not added: on that it would be a cluster of its own, or is one. Ask who put it
          there and whether it took writes. To have it join, stop it and move that data aside
    - name: mounted             # else it would join on the disk below the mount point, and the next mount would hide its data
      expect:
        that: >-
          params.unmounted || !has(etcd.members[params.member].unmounted)
          || (has(etcd.members[params.member].permanence) && etcd.members[params.member].permanence == "attested")
        message: >-
          ${params.member} is not added where its data never lay: ${etcd.members[params.member].unmounted}. Mount that volume, or the one
          that takes its place. If its data is to lie where the directory is now, say that the old one is gone: `quorate attest`
    - name: unforced
      expect:
        that: '!has(etcd.members[params.source].forces) || size(etcd.voters) > 1'
        message: >-
          ${params.source} has --force-new-cluster (${etcd.members[params.source].forces}): its next start would throw
          ${params.member} out again. Take the flag out and restart it
    - name: within_quota        # one member that is over its own has all refuse writes
      expect:
        that: >-
          !has(steps.database.output) || !has(steps.lies.output.quota) || steps.database.output.bytes <= steps.lies.output.quota
          || (has(etcd.alarms) && "NOSPACE" in etcd.alarms)
        message: >-
          ${params.member} allows ${steps.lies.output.quota} bytes, and the database has ${steps.database.output.bytes}: with it the
          cluster would take no writes. Give it the --quota-backend-bytes of the others
    - name: add
      etcd.member_add_learner: {member: "${params.member}", peers: "${params.peers}"}
      # etcd refuses an add until all voters have been connected for 5 s; an old cluster whose member was stopped a
      # moment ago names its leader for 2 s more
      retry: {attempts: 80, delay: 250ms, on: [unhealthy_cluster, unavailable, timeout, conflict]}
      # Where the caller has no point of no return. A voter is removed while it still votes, or two would be one without
      # a quorum; its data goes only when that is done. One of another id is people's, and stays; so does one that works.
      undo:
        - etcd.member_remove: {id: "${self.output.id}"}
          when: >-
            has(self.output) && params.member in etcd.voters && etcd.members[params.member].id == self.output.id
            && (params.on_trial || (has(etcd.members[params.member].follows) && !etcd.members[params.member].follows))
          retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}
        - host.service.mask: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
        - host.service.stop: {member: "${params.member}"}
          when: '!(params.member in etcd.voters)'
          timeout: 90s
        - etcd.data_out: {member: "${params.member}", to: failed}
          when: '!(params.member in etcd.voters)'
      finally:                  # an orphan learner would block every later add
        - etcd.member_remove: {id: "${has(self.output) ? self.output.id : etcd.members[params.member].id}"}
          when: 'etcd.members[params.member].learner'
    - name: listed              # a learner keeps naming a leader that is gone: it is known as one before it runs
      wait: {until: 'has(etcd.members[params.member].started)', timeout: 1m, poll: 250ms}
    - name: args
      host.service.set_args:
        member: "${params.member}"
        args:
          initial-cluster-state: existing
          initial-cluster: "${steps.add.output.initial_cluster}"
      finally:                  # one that cannot be masked keeps them, also where the run is given up
        - host.service.mask: {member: "${params.member}"}
          # Without a quorum there are no `voters`, and `learner` is known only of one that was promoted: that one is
          # left free as long as it has its data.
          when: >-
            !has(etcd.voters) && has(etcd.members[params.member].learner)
              && (has(etcd.members[params.member].data) || has(etcd.members[params.member].permanence) || etcd.members[params.member].closed)
            ? !has(etcd.members[params.member].data) || etcd.members[params.member].data != "present"
            : !(params.member in etcd.voters)
        - host.service.reset_args: {member: "${params.member}"}
    - name: unmask              # nobody starts a member that did not join: empty, it would be a cluster of its own
      host.service.unmask: {member: "${params.member}"}
      finally:
        - host.service.mask: {member: "${params.member}"}
          when: >-
            !has(etcd.voters) && has(etcd.members[params.member].learner)
              && (has(etcd.members[params.member].data) || has(etcd.members[params.member].permanence) || etcd.members[params.member].closed)
            ? !has(etcd.members[params.member].data) || etcd.members[params.member].data != "present"
            : !(params.member in etcd.voters)
    - name: start_learner
      host.service.start: {member: "${params.member}"}
      timeout: 2m
      finally:
        - host.service.stop: {member: "${params.member}"}
          when: 'etcd.members[params.member].learner'
        - etcd.data_out: {member: "${params.member}", to: failed}
          when: 'etcd.members[params.member].learner'
    - name: caught_up           # a learner fed by a snapshot may be silent for 7 s
      wait:
        until: >-
          has(etcd.members[params.source].permanence) || etcd.verdict == "lost"
          || (etcd.members[params.member].closed && hosts[hosts.of_member(params.member)].reachable)
          || (etcd.members[params.source].closed && hosts[hosts.of_member(params.source)].reachable)
          || etcd.members[params.member].revision + params.max_lag >= etcd.members[params.source].revision
        timeout: 20m
        poll: 500ms
    - name: stays_down          # or is it only its host that boots? Nothing else is repaired while this run waits
      when: '[params.member, params.source].exists(m, has(etcd.members[m].closed) && etcd.members[m].closed) || (has(etcd.verdict) && etcd.verdict == "lost")'
      wait:
        until: >-
          has(etcd.members[params.source].permanence) || etcd.verdict == "lost"
          || (etcd.members[params.member].closed && hosts[hosts.of_member(params.member)].reachable)
          || (etcd.members[params.source].closed && hosts[hosts.of_member(params.source)].reachable)
          || etcd.members[params.member].revision + params.max_lag >= etcd.members[params.source].revision
        for: 30s
        timeout: 20m
        poll: 1s
    - name: source_lives
      expect:
        that: '!has(etcd.members[params.source].permanence)'
        message: "${params.source}, from which ${params.member} gets its data, is gone for good, too: what the other voters hold is the cluster now. Give this run up; the next one starts from the best of them."
    - name: source_runs
      expect:
        that: '(!has(etcd.members[params.source].closed) || !etcd.members[params.source].closed) && etcd.verdict != "lost"'
        message: >-
          ${etcd.members[params.source].closed
          ? params.source + ", from which " + params.member + " gets its data, does not run any more. Start it."
          : "The quorum was lost while " + params.member + " joined. Start the voters that are down and have their data, and no other; or give this run up."}
    - name: runs
      expect:
        that: '!etcd.members[params.member].closed'
        message: "${params.member} ended before it had caught up: its own log says why"
    - name: own_manifest        # restarts a static pod: now that costs nothing, and of two voters it would cost the quorum
      when: 'cluster.etcd.layout == "static_pods"'
      host.service.reset_args: {member: "${params.member}"}
    - name: serves_again        # etcd would promote one that is down, too
      when: 'cluster.etcd.layout == "static_pods"'
      wait: {until: 'etcd.members[params.member].serving', for: 1s, timeout: 5m, poll: 500ms}
    - name: one_cluster         # as a voter it could not be taken out again
      expect: {that: 'etcd.verdict != "unknown"', message: "${params.member} was not promoted: ${etcd.reason}."}
    - name: no_flag
      expect:
        that: '!has(etcd.members[params.member].forces)'
        message: "${params.member} was not promoted: it has --force-new-cluster (${etcd.members[params.member].forces}), and once restarted would throw all others out. Take that out."
    - name: promote
      etcd.member_promote: {id: "${steps.add.output.id}"}
      retry: {attempts: 60, delay: 500ms, on: [not_in_sync, timeout, unavailable]}
    # One of two voters that ends now takes the quorum with it, and nothing else is repaired while this run lasts.
    - name: votes
      wait:
        until: >-
          has(etcd.members[params.member].permanence) || (has(etcd.members[params.source].permanence) && etcd.verdict == "lost")
          || (etcd.members[params.member].closed && hosts[hosts.of_member(params.member)].reachable)
          || (params.member in etcd.voters && etcd.members[params.member].alive)
        timeout: 60s
        poll: 250ms
    - name: not_lost
      expect:
        that: >-
          !has(etcd.members[params.member].permanence)
          && !(has(etcd.members[params.source].permanence) && has(etcd.verdict) && etcd.verdict == "lost")
        message: >-
          ${params.member} became a voter, and ${has(etcd.members[params.member].permanence) ? "is" : params.source + " is"} gone
          for good. Give this run up; the next one starts from the voters that are left.
    - name: ended
      when: 'etcd.members[params.member].closed'
      host.service.look: {member: "${params.member}"}
    # Of two voters each has every write. Of more, one that was rolled back and a laggard would elect each other.
    - name: company             # people may have added a voter since
      when: 'has(steps.ended.output) && !has(etcd.voters) && hosts[hosts.of_member(params.source)].reachable'
      host.service.look: {member: "${params.source}"}
    - name: outvotes_nobody
      when: 'has(steps.ended.output) && !steps.ended.output.running'
      expect:
        that: >-
          has(etcd.voters)
          || (steps.promote.output.voters == 2 && has(steps.company.output.lists) && size(steps.company.output.lists) <= 2)
        message: >-
          ${params.member} became a voter and has ended, and the others have no quorum without it. Started now, it could outvote
          one that alone has a write. Start no member that has lost its data, or was forced or removed. Of the rest, start the other
          voters first, and ${params.member} once those have a leader, or if ${params.source} is the only other voter. Then resume.
    - name: start_voter         # once, on the log that it was promoted with, and not where somebody wants it off
      when: >-
        has(steps.ended.output) && !steps.ended.output.running && !has(steps.ended.output.repointed)
        && has(steps.ended.output.owner) && steps.ended.output.owner == steps.add.output.id
        && !(has(steps.ended.output.masked) && steps.ended.output.masked)
        && (!has(etcd.voters) || params.member in etcd.voters)
      host.service.start:       # one that people have forced meanwhile would have the source end
        member: "${params.member}"
        disabled: refuse
        beside: ["${etcd.members[params.source].id}"]
      timeout: 2m
      on_error: continue        # people may start it, and resume
    - name: runs_again
      expect:
        that: >-
          !has(steps.ended.output) || steps.ended.output.running || has(steps.start_voter.output)
          || !etcd.members[params.member].closed
        message: >-
          ${params.member} became a voter and has ended. Its start failed, or was not tried: somebody has masked, disabled, forced, repointed or
          removed it, or its data is not what it was promoted with. Start it only if it has that data, was neither forced nor removed, and
          nobody wants it off. Else give this run up, and say that it is lost: `quorate attest`.
    - name: settled
      wait:
        until: 'params.member in etcd.voters && etcd.members[params.member].alive'
        timeout: 60s
        poll: 500ms

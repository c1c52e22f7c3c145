# yaml-language-server: $schema=../schemas/playbook.schema.json
# A member of the inventory is none of the cluster's, or was added and never came up. What its host holds is of no
# use to the cluster: the data of a member that was removed, of the cluster that a rebuild gave up, or none. It joins on an
# empty directory; what was there is renamed to .quorate/<run>/old inside its data directory. Keys that nobody gave up are left alone.
#
# No voter is given up: one that ever took part is for etcd-replace-member.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-rejoin-member
  description: Bring a member back that the cluster left out, or that was added and never started.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true}
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: claim           # another quorate may answer for this cluster, too
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: fit             # a single voter that does not lead may have got company since it was last read
      expect:
        that: >-
          (etcd.verdict in ["healthy", "degraded"]
            || (etcd.verdict == "single" && etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)))
          && (!(params.member in etcd.voters) || !etcd.members[params.member].started)
          && !(has(etcd.members[params.member].started)
            && has(etcd.members[params.member].alive) && etcd.members[params.member].alive)
          && hosts[hosts.of_member(params.member)].reachable
        message: "${params.member} takes part in the cluster or is about to, or its host does not answer, or the cluster has no quorum. Nothing was changed."
    - name: free            # its machine may have other work by now, and its entry was forgotten
      expect:
        that: '!has(etcd.members[params.member].taken)'
        message: >-
          Where ${params.member} is to run, ${etcd.members[params.member].taken}. Nothing was changed. Ask whose it is.
          If it is to stay, take ${params.member} out of `etcd.members`; else stop it, then ${params.member} joins.
    - name: others
      expect:
        that: 'etcd.voters.all(v, v == params.member || (has(etcd.members[v].alive) && etcd.members[v].alive))'
        message: "Until all voters are there etcd takes no new member. Nothing was changed. Bring back who is down, then ${params.member} joins."
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}"}}
    - name: database
      etcd.space: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
      on_error: continue    # beside an old cluster that leads it is not known which one is meant
    - name: its_room
      host.file.free_space: {member: "${params.member}", database: "${has(steps.database.output) ? steps.database.output.bytes : 0}"}
    - name: its_room_enough
      expect:
        that: '!has(steps.its_room.output.lacks)'
        message: "${params.member} could not join: ${steps.its_room.output.lacks}. Nothing was changed."
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_free
      expect:
        that: '!has(etcd.members[params.member].taken)'
        message: "Where ${params.member} is to run, ${etcd.members[params.member].taken} by now. Nothing was changed."
    - name: place_now
      call:
        playbook: etcd-check-place
        with: {member: "${params.member}", database: "${has(steps.database.output) ? steps.database.output.bytes : 0}"}

    # A learner that never started is taken as it is. A voter that never did counts against the quorum, and the
    # place of a learner that ran is not for one that has forgotten all.
    - name: remove
      when: >-
        has(etcd.members[params.member].started)
        && (params.member in etcd.voters || etcd.members[params.member].started)
      irreversible: true
      etcd.member_remove: {id: "${etcd.members[params.member].id}", live: refuse}
      retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout]}

    - name: still_out       # from here on a voter of this name is one that people have brought back
      expect:
        that: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
        message: "${params.member} votes already and is left alone: this run is behind the cluster. Abandon it."
    - name: hold            # first: started on an empty directory it would be a cluster of its own
      when: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
      host.service.mask: {member: "${params.member}"}
      undo: [{host.service.unmask: {member: "${params.member}"}}]
    - name: stop
      when: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
      host.service.stop: {member: "${params.member}"}
      timeout: 90s
      undo:                 # one that answered nobody is of no use, and may not even start
        - host.service.unmask: {member: "${params.member}"}
        - host.service.start: {member: "${params.member}"}
          when: 'etcd.members[params.member].serving'
    - name: old_data
      when: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
      etcd.data_out: {member: "${params.member}", to: old}
      undo:
        - etcd.data_in: {member: "${params.member}", from: old}
          when: '!(params.member in etcd.voters)'
    - name: kept
      when: 'has(steps.place_now.output.unit.data) && steps.place_now.output.unit.data == "present"'
      record:
        note: "The old data of ${params.member} is kept in ${steps.old_data.output.path}. Where the cluster was rebuilt without this member, it was compared with nothing and may hold what counts as lost."
    - name: led_again       # who joins has to catch up with somebody; while it can, the run makes way for the repair of an outage
      wait:
        until: >-
          etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)
          || (!has(steps.remove.output) && etcd.verdict in ["lost", "single"] && !etcd.has_quorum)
        timeout: 10m
        poll: 1s
    - name: still_up
      expect:
        that: '!has(etcd.has_quorum) || etcd.has_quorum || !(etcd.verdict in ["lost", "single"])'
        message: "The cluster has lost its quorum meanwhile, and that goes first: ${params.member} was not added."
    - name: join
      on_error: continue    # what is left of a failed join is cleaned up; `joined` says that it failed
      foreach:
        in: '[params.member]'
        as: m
        do:
          - name: again
            call:
              playbook: etcd-join-member
              with:
                member: "${m}"
                source: "${etcd.voters.filter(v, has(etcd.members[v].leader) && etcd.members[v].leader)[0]}"
                max_lag: "${params.max_lag}"
                unmounted: "${m in steps.place_now.output.unmounted}"
    - name: joined
      expect:
        that: 'params.member in etcd.voters'        # also where only its last step was answered too late
        message: "${params.member} did not join: ${steps.join.why[params.member]}. The cluster works without it."
    - name: compare         # it has joined, whether or not this can be told
      on_error: continue
      etcd.compare: {members: "${etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive)}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}   # a new voter may be silent for 7 s
    - name: differs         # it does not stay; once it is out, the join's own way back does the rest
      when: 'has(steps.compare.output) && !steps.compare.output.equal && params.member in steps.join.output && !has(steps.remove.output)'
      host.service.mask: {member: "${params.member}"}
      undo:
        - etcd.member_remove: {id: "${steps.join.output[params.member].again.add.id}"}
          retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}
        - host.service.unmask: {member: "${params.member}"}
    - name: same
      expect:
        that: '!has(steps.compare.output) || steps.compare.output.equal'
        message: "The members differed after ${params.member} had joined: see whether it is still one of them, and compare them by hand (`etcdctl endpoint hashkv`)."
  verify: 'params.member in etcd.voters && etcd.members[params.member].alive'

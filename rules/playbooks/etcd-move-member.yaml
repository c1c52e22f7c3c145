# yaml-language-server: $schema=../schemas/playbook.schema.json
# The machine of a voter is gone for good, and the inventory names a member on another host that is none of the
# cluster's yet, under the same name or another one. The old voter is taken out by its id, and that member joins.
#
#   look - save - ASK ======= point of no return: remove the old voter ======= empty the new place - join - compare
#
# Other voters that are lost for good are taken out right after the first, for until then etcd takes no new member;
# etcd-rejoin-member brings in who takes their places.
#
# `destroys: member`: that the old ones will not come back must be proven, or attested by a person.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-move-member
  description: Replace an etcd voter whose machine is gone for good by a member on another host.
spec:
  destroys: member          # guards: permanence of params.old and params.also, own_store
  params:
    old: {type: voter, required: true}      # as `quorate clusters` lists it: by its peer URL
    also: {type: voters, default: []}       # others that are lost for good
    member: {type: string, required: true}  # who joins: of the inventory. Nothing of it is destroyed
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: claim           # another quorate may answer for this cluster, too
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: fit
      expect:
        that: >-
          etcd.verdict == "degraded" && params.old in etcd.voters
          && params.also.all(v, v in etcd.voters && v != params.old)
        message: "What is to be taken out is not a voter of a cluster that goes on without it. Nothing was changed."
    - name: fit_new
      expect:
        that: >-
          has(hosts[hosts.of_member(params.member)].reachable) && hosts[hosts.of_member(params.member)].reachable
          && !has(etcd.members[params.member].started)
        message: "${params.member} is not a member of the inventory whose host answers, or the cluster has it already. Nothing was changed."
    - name: free
      expect:
        that: '!etcd.members[params.member].serving && !has(etcd.members[params.member].taken)'
        message: "Where ${params.member} is to run, an etcd of another cluster serves, or one that does not let quorate in. Nothing was changed. Ask whose it is; once it is stopped, ${params.member} joins."
    - name: place
      call: {playbook: etcd-check-place, with: {member: "${params.member}", new: true}}
    # A change commits under the voters that it changes: enough must live before it, and after it. Each removal counts
    # again by itself, and is refused where it would cost the quorum.
    - name: arithmetic
      expect:
        that: >-
          etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive).size() >= quorum(size(etcd.voters))
          && etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive).size() >= quorum(size(etcd.voters) - 1)
        message: Too few voters live to take one out. Nothing was changed.
    - name: others          # taken out, nobody could take its place, and the next failure would be the one too many
      expect:
        that: >-
          etcd.voters.all(v, v == params.old || v in params.also
            || (has(etcd.members[v].alive) && etcd.members[v].alive))
        message: >-
          Another voter is down, too, and until all are there etcd takes no new member. Nothing was changed. Bring that
          one back first; if it is lost for good as well, say so by `quorate attest`: then all of them are taken out.
    - name: led             # an election is over in seconds
      wait: {until: 'etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)', timeout: 1m, poll: 1s}

    - name: leader
      foreach:
        in: 'etcd.voters.filter(v, has(etcd.members[v].leader) && etcd.members[v].leader)'
        as: m
        do:
          - name: room
            host.file.free_space: {member: "${m}"}
          - name: room_enough
            expect:
              that: 'steps.room.output.backups_enough'
              message: "${m} lacks room for a snapshot in etcd.backups.dir (etcd.backups.min_free), or the disk of its backups is read-only."
          - name: save
            etcd.snapshot: {member: "${m}"}
            timeout: 10m
            retry: {attempts: 2, delay: 1s, on: [timeout, unavailable, moved]}
          - name: its_room
            host.file.free_space: {member: "${params.member}", database: "${steps.save.output.bytes}"}
          - name: its_room_enough
            expect:
              that: '!has(steps.its_room.output.lacks)'
              message: "${params.member} could not join: ${steps.its_room.output.lacks}. Nothing was changed."
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_free
      expect:
        that: '!etcd.members[params.member].serving && !has(etcd.members[params.member].taken)'
        message: "Where ${params.member} is to run, another etcd answers by now. Nothing was changed."
    - name: place_now
      call:
        playbook: etcd-check-place
        with: {member: "${params.member}", new: true, database: "${(steps.leader.output.map(v, steps.leader.output[v].save.bytes) + [0])[0]}"}

    # Started on an empty directory it would be a cluster of its own. Where its host cannot keep it from that, nobody
    # could take the old one's place, which stays as it is then.
    - name: hold
      host.service.mask: {member: "${params.member}"}
      undo: [{host.service.unmask: {member: "${params.member}"}}]

    # ===== Point of no return: from here the old member is none of this cluster. =====
    - name: remove          # by the id that it was seen with; refused where it would cost the quorum
      irreversible: true
      etcd.member_remove: {id: "${etcd.members[params.old].id}", live: refuse}
      retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout]}
    # Refused where it would cost the quorum by now, or seems to right after the one before. Who came back meanwhile stays.
    - name: remove_also
      foreach:
        in: 'params.also.filter(m, !(has(etcd.members[m].alive) && etcd.members[m].alive))'
        as: m
        do:
          - name: remove_one
            when: '!(has(etcd.members[m].alive) && etcd.members[m].alive)'
            etcd.member_remove: {id: "${etcd.members[m].id}", live: refuse}
            retry: {attempts: 10, delay: 500ms, on: [unhealthy_cluster, unavailable, timeout, refused_by_guard]}

    - name: still_out       # from here on a voter of this name is one that people have brought back
      expect:
        that: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
        message: "${params.member} votes already and is left alone: this run is behind the cluster. Abandon it."
    - name: stop            # it serves nobody, and its unit may start it again and again
      when: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
      host.service.stop: {member: "${params.member}"}
      timeout: 90s
    - name: old_data
      when: '(!has(etcd.voters) && !etcd.members[params.member].follows) || !(params.member in etcd.voters)'
      etcd.data_out: {member: "${params.member}", to: old}
    - name: kept
      when: 'has(steps.place_now.output.unit.data) && steps.place_now.output.unit.data == "present"'
      record:
        note: "What was in the data directory of ${params.member} is kept in ${steps.old_data.output.path}."
    - name: led_again       # who joins has to catch up with somebody
      wait: {until: 'etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)', timeout: 10m, poll: 1s}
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
    - name: joined
      expect:
        that: 'params.member in etcd.voters'        # also where only its last step was answered too late
        message: "${params.old} was taken out, and ${params.member} did not join: ${steps.join.why[params.member]}. The cluster works without it. Put that right and resume."
    - name: compare
      etcd.compare: {members: "${etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive)}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}   # a new voter may be silent for 7 s
  verify: 'params.member in etcd.voters && etcd.members[params.member].alive && steps.compare.output.equal'

# yaml-language-server: $schema=../schemas/playbook.schema.json
# A voter is lost for good, and the others are a quorum without it. It is taken out of the cluster by its id and
# joins again on an empty directory, on its own host.
#
#   look - save - ASK ======= point of no return: remove the lost voter ======= empty its directory - join - compare
#
# While other voters are missing, too, etcd takes no new member. Those that are lost for good as well are taken out
# right after the first, by their ids; then all join, one after the other. The cluster can lose no fewer on the way than
# before: with three of five alive none, with three of four none, with three of three one.
#
# `destroys: member`: that the members will not come back must be proven, or attested by a person; merely not to be
# seen is not enough. What is left of their data is renamed to .quorate/<run>/old inside the data directory.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-replace-member
  description: Replace an etcd voter that is lost for good, while the others have a quorum.
spec:
  destroys: member          # guards: permanence of params.member and params.also, own_store
  params:
    member: {type: member, required: true}
    also: {type: voters, default: []}   # others that are lost for good; one whose host is silent is only taken out
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: claim           # another quorate may answer for this cluster, too
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: fit
      expect:
        that: >-
          etcd.verdict == "degraded" && params.member in etcd.voters
          && hosts[hosts.of_member(params.member)].reachable
        message: "${params.member} is not a voter of a cluster that goes on without it, or its host does not answer. Nothing was changed."
    - name: fit_also
      expect:
        that: 'params.also.all(v, v != params.member && v in etcd.voters)'
        message: "`also` names somebody who is not another voter of this cluster. Nothing was changed."
    - name: units
      foreach:
        in: >-
          ([params.member] + params.also)
          .filter(m, has(hosts[hosts.of_member(m)].reachable) && hosts[hosts.of_member(m)].reachable)
        as: m
        do:
          - name: place
            call: {playbook: etcd-check-place, with: {member: "${m}"}}
    # A change commits under the voters that it changes: enough must live before it, and after it. Of several, each asks
    # for no more than the one before; each counts again by itself, and is refused where it would cost the quorum.
    - name: arithmetic
      expect:
        that: >-
          etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive).size() >= quorum(size(etcd.voters))
          && etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive).size() >= quorum(size(etcd.voters) - 1)
        message: Too few voters live to take one out. Nothing was changed.
    - name: others          # taken out, it could not come back, and the next failure would be the one too many
      expect:
        that: >-
          etcd.voters.all(v, v == params.member || v in params.also
            || (has(etcd.members[v].alive) && etcd.members[v].alive))
        message: >-
          Another voter is down, too, and until all are there etcd takes no new member. Nothing was changed. Bring the
          other one back first; if it is lost for good as well, say so by `quorate attest`: then all of them are replaced.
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
          - name: joining
            foreach:
              in: '([params.member] + params.also).filter(j, j in steps.units.output)'
              as: j
              do:
                - name: its_room
                  host.file.free_space: {member: "${j}", database: "${steps.save.output.bytes}"}
                - name: its_room_enough
                  expect:
                    that: '!has(steps.its_room.output.lacks)'
                    message: "${j} could not join: ${steps.its_room.output.lacks}. Nothing was changed."
    - name: ask
      approve: {show: [evidence, commands]}
    - name: units_now
      foreach:
        in: 'steps.units.output.map(m, m)'
        as: m
        do:
          - name: place_now
            call:
              playbook: etcd-check-place
              with: {member: "${m}", database: "${(steps.leader.output.map(v, steps.leader.output[v].save.bytes) + [0])[0]}"}

    # Started on an empty directory it would be a cluster of its own. Where its host cannot keep it from that (a disk
    # that became read-only, a systemd that reloads too slowly) it could not join again either: it keeps its place.
    - name: hold
      when: '!(params.member in etcd.voters && has(etcd.members[params.member].follows) && etcd.members[params.member].follows)'
      host.service.mask: {member: "${params.member}"}
      undo: [{host.service.unmask: {member: "${params.member}"}}]

    # ===== Point of no return: from here the old member is none of this cluster. =====
    - name: remove          # by the id that it was seen with; refused where it would cost the quorum
      irreversible: true
      etcd.member_remove: {id: "${etcd.members[params.member].id}", live: refuse}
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

    - name: away
      foreach:
        in: '([params.member] + params.also.filter(m, m in steps.remove_also.output && !(m in etcd.voters))).filter(m, m in steps.units.output)'
        as: m
        do:
          - name: still_out       # from here on a voter of this name is one that people have brought back
            expect:
              that: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
              message: "${m} votes already and is left alone: this run is behind the cluster. Abandon it."
          - name: hold_also
            when: 'm != params.member && ((!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters))'
            host.service.mask: {member: "${m}"}
          - name: stop
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            host.service.stop: {member: "${m}"}
            timeout: 90s
          - name: old_data
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            etcd.data_out: {member: "${m}", to: old}
          - name: kept
            when: 'has(steps.units_now.output[m].place_now.unit.data) && steps.units_now.output[m].place_now.unit.data == "present"'
            record:
              note: "The old data of ${m} is kept in ${steps.old_data.output.path}; the cluster does not need it."
    - name: led_again       # who joins has to catch up with somebody
      wait: {until: 'etcd.voters.exists(v, has(etcd.members[v].leader) && etcd.members[v].leader)', timeout: 10m, poll: 1s}
    - name: join
      on_error: continue    # what is left of a failed join is cleaned up; `joined` says that it failed
      foreach:
        in: '([params.member] + params.also).filter(m, m in steps.away.output)'
        as: m
        do:
          - name: again
            call:
              playbook: etcd-join-member
              with:
                member: "${m}"
                source: "${etcd.voters.filter(v, has(etcd.members[v].leader) && etcd.members[v].leader)[0]}"
                max_lag: "${params.max_lag}"
                unmounted: "${m in steps.units_now.output[m].place_now.unmounted}"
    - name: joined
      expect:
        that: 'params.member in etcd.voters'        # also where only its last step was answered too late
        message: "${params.member} was taken out and did not join again: ${steps.join.why[params.member]}. The cluster works without it. Put that right and resume."
    - name: joined_also
      foreach:
        in: 'params.also.filter(m, m in steps.away.output)'
        as: m
        do:
          - name: joined_one
            expect:
              that: 'm in etcd.voters'
              message: "${m} was taken out and did not join again: ${steps.join.why[m]}. The cluster works without it. Put that right and resume."
    - name: left_out
      foreach:
        in: 'params.also.filter(m, m in steps.remove_also.output && !(m in steps.away.output) && !(m in etcd.voters))'
        as: m
        do:
          - name: report
            record:
              note: "${m} was taken out of the cluster, and its host does not answer. When it is back, its old member ends by itself, and etcd-rejoin-member brings a new one in."
    - name: compare
      etcd.compare: {members: "${etcd.voters.filter(v, has(etcd.members[v].alive) && etcd.members[v].alive)}"}
      retry: {attempts: 15, delay: 1s, on: [moved, timeout, unavailable]}   # a new voter may be silent for 7 s
  verify: >-
    params.member in etcd.voters && etcd.members[params.member].alive && steps.compare.output.equal
    && params.also.all(m, !(m in steps.away.output) || m in etcd.voters)

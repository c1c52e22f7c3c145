# yaml-language-server: $schema=../schemas/playbook.schema.json
# The commonest way to lose a quorum: processes ended, and their data is there. They are started again.
#
# All at once: a member that is alone has no leader and waits for the others, and a start command that waits until
# its service is ready waits for them, too. Only those whose logs lag so that they could outvote the best one wait
# until there is a leader. Nothing is stopped, moved or rebuilt.
# A member that does not start is told and passed over: the others may be a quorum without it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-start-members
  description: Start the etcd members whose process ended and whose data is there.
spec:
  destroys: nothing
  params:
    members: {type: list, default: []}    # only these; none named: whoever is down
    all: {type: bool, default: false}     # whether each that is started has to follow the leader, not only most of them
  timeout: 10m
  steps:
    # Without a leader the next election decides what the cluster holds. A voter that has forgotten would elect one that lags,
    # and stores that were restored on some hosts only would differ for ever. Whoever runs so has to go; whoever is down
    # may be given up.
    - name: remember
      foreach:
        in: >-
          etcd.voters.filter(m, has(etcd.members[m].replaced) && !(has(etcd.verdict) && etcd.verdict in ["healthy", "degraded"])
            && !(has(etcd.members[m].permanence) && etcd.members[m].data == "present"))
        as: m
        do:
          - name: remembers
            expect:
              that: '!has(etcd.members[m].replaced)'
              message: >-
                Nobody was started, because of ${m}: ${etcd.members[m].replaced}. If people are restoring the cluster, they start it
                when all hosts are done; so they do if it is a true copy. Else stop ${m} and move its data away; then start the others by hand, or
                `quorate run etcd-start-members --cluster ${cluster.name} --reason …`.
    - name: units                    # who hangs; and a restore by hand may lie beside the old data, which is then as it was
      on_error: continue
      foreach:
        in: >-
          etcd.voters.filter(m, (has(etcd.members[m].data) || etcd.members[m].may_run) && !etcd.members[m].serving
            && !(has(etcd.verdict) && etcd.verdict in ["healthy", "degraded"]))
        as: m
        mode: {parallel: 9}
        do:
          - name: next
            host.service.look: {member: "${m}"}
          - name: blank
            when: 'steps.next.output.running && has(steps.next.output.data) && steps.next.output.data != "present"'
            record:
              note: "${m} has no data and is started again and again: it could elect a member that lacks writes, so only members that have them all are started. To have the others started, too: stop the service of ${m}, then run this again."
    - name: same_places
      expect:
        that: >-
          !steps.units.output.exists(m, has(steps.units.output[m].next.repointed)
            && !(has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested"))
        message: >-
          Nobody was started, because of
          ${steps.units.output.filter(m, has(steps.units.output[m].next.repointed)).map(m, m + ": " + steps.units.output[m].next.repointed).join("; ")}.
          If people are restoring the cluster, they start it when all hosts are done.
    - name: forced                   # its log would pass for the best, and people have to say which cluster is meant
      foreach:
        in: 'steps.units.output.filter(m, size(etcd.voters) > 1 && has(steps.units.output[m].next.lists) && !has(etcd.members[m].permanence))'
        as: m
        do:
          - name: not_forced
            expect:
              that: 'etcd.voters.exists(v, v != m && has(etcd.members[v].id) && etcd.members[v].id in steps.units.output[m].next.lists)'
              message: >-
                Nobody was started: the data of ${m} lists none of the other voters, as after a --force-new-cluster. It would tell them to
                end, and each side may have writes that the other lacks. Ask who did that. If ${m} is meant, start it by hand. Else keep it from
                starting and give it up: `quorate attest ${cluster.name} ${m} --gone --despite-data --reason …`, then
                `quorate run etcd-start-members --cluster ${cluster.name} --override backoff --reason …`.
    # Not all that was forgotten shows, as on a machine that was rolled back: then a write may stand in one log alone.
    - name: logs
      on_error: continue
      foreach:
        in: >-
          etcd.voters.filter(m, has(etcd.members[m].data) && etcd.members[m].data == "present"
            && !(has(etcd.verdict) && etcd.verdict in ["healthy", "degraded"]))
        as: m
        mode: {parallel: 9}
        do:
          - name: log
            etcd.log: {member: "${m}"}
            retry: {attempts: 2, on: [timeout, unavailable]}
    - name: start
      on_error: continue
      foreach:
        # Not one of which a person said that it will not come back.
        in: >-
          etcd.voters.filter(m, has(etcd.members[m].alive) && !etcd.members[m].alive
            && has(etcd.members[m].data) && etcd.members[m].data == "present"
            && !has(etcd.members[m].permanence)
            && (size(params.members) == 0 || m in params.members))
        as: m
        mode: {parallel: 9}
        do:
          - name: own_data
            expect:
              that: '!has(etcd.members[m].replaced)'
              message: "${m} is not started: ${etcd.members[m].replaced}. Ask who put it there; without it, ${m} is replaced."
          - name: unit
            host.service.look: {member: "${m}"}
          - name: not_masked         # that is somebody's decision, and theirs to take back
            expect:
              that: '!has(steps.unit.output.masked) || !steps.unit.output.masked || has(steps.unit.output.left_by)'
              message: "${m} is masked: somebody wants it off. Ask who did it and why; unmasked, it is started."
          - name: not_held           # without a quorum nobody can tell whether a rebuild left it out on purpose
            expect:
              that: '!has(steps.unit.output.left_by) || etcd.verdict == "degraded"'
              message: >-
                ${m} was blocked by ${steps.unit.output.left_by}, and that may have built the cluster anew without it: started,
                the old one would come back beside that. `quorate runs` tells, or, of another quorate's run, who ran it;
                `quorate doctor ${cluster.name}` gives the command that takes the block away.
          - name: not_disabled       # so is this, if a quieter one; also where nobody ever thought of it
            expect:
              that: '!has(steps.unit.output.disabled) || !steps.unit.output.disabled'
              message: "The unit of ${m} is disabled, so no boot starts it: somebody may want it off. If not, `systemctl enable` it; then it is started."
          # Asked again with each try: with a leader nobody is outvoted any more, and one that did not start, or ended
          # again, makes room.
          - name: outvoted
            etcd.may_start:
              member: "${m}"
              voters: "${etcd.voters}"
              logs: "${steps.logs.output}"
              # one that was just started is not known to be the member until it has opened its data; one without
              # data that its manager starts again and again votes as soon as anybody answers it
              running: "${etcd.voters.filter(v, etcd.members[v].may_run
                  || (v in steps.units.output && steps.units.output[v].next.running
                    && has(steps.units.output[v].next.data) && steps.units.output[v].next.data != 'present')
                  || (!has(etcd.members[v].alive) && (v in steps.logs.output || v in steps.logs.failed)))}"
              serving: "${etcd.voters.filter(v, etcd.members[v].serving)}"
              hanging: "${steps.units.output.filter(v, steps.units.output[v].next.hangs)}"
              down: "${etcd.voters.filter(v, (v in steps.logs.output || v in steps.logs.failed)
                  && !(v in steps.start.failed) && !(v in steps.start.output)
                  && has(etcd.members[v].alive) && !etcd.members[v].alive && !has(etcd.members[v].permanence)
                  && (size(params.members) == 0 || v in params.members))}"
              whole: "${etcd.voters.filter(v, !has(etcd.committed) || (has(etcd.verdict) && etcd.verdict in ['healthy', 'degraded'])
                  || (has(etcd.members[v].revision) && etcd.members[v].revision >= etcd.committed.revision)
                  || (v in steps.logs.output && steps.logs.output[v].log.index >= etcd.committed.index
                    && steps.logs.output[v].log.term >= etcd.committed.term))}"
              # one whose machine is off is not waited for, unless a majority lives and something keeps it apart, or one
              # could vote that has forgotten what it acknowledged together with that one
              heeded: "${etcd.voters.filter(v, !has(etcd.members[v].permanence)
                  && !(has(etcd.verdict) && etcd.verdict in ['healthy', 'degraded'])
                  && (v in steps.logs.output || v in steps.logs.failed || etcd.members[v].may_run
                    || (has(etcd.verdict) && etcd.verdict == 'leaderless_alive')
                    || steps.units.output.exists(b, b != v && steps.units.output[b].next.running
                      && has(steps.units.output[b].next.data) && steps.units.output[b].next.data != 'present')))}"
            retry: {attempts: 45, delay: 1s, on: [not_in_sync]}
          - name: still_wanted       # it may have waited for its turn, or for a yes
            expect:
              that: '!has(etcd.members[m].permanence) && !has(etcd.members[m].replaced) && etcd.members[m].data == "present"'
              message: "${m} is not started: it was given up meanwhile, or its data was replaced."
          - name: unblock            # a run that nobody knows any more stopped it, and never came to take its data out
            when: 'has(steps.unit.output.left_by)'
            host.service.unmask: {member: "${m}"}
          - name: process            # where quorate was away meanwhile, people may have built the cluster anew without it
            when: 'm in etcd.voters'
            host.service.start:
              member: "${m}"
              disabled: refuse
              beside: "${etcd.voters.filter(v, v != m && has(etcd.members[v].id)).map(v, etcd.members[v].id)}"
            timeout: 90s
    - name: any_down
      expect:
        that: 'size(steps.start.output) + size(steps.start.failed) > 0'
        message: No member is known to be down with its data in place, so there is nobody to start.
    - name: not_outvoted             # no quorum would come of waiting
      expect:
        that: >-
          !steps.start.failed.exists(m, steps.start.kind[m] == "conflict")
          || etcd.voters.filter(v, etcd.members[v].may_run || v in steps.start.output).size() >= quorum(size(etcd.voters))
        message: >-
          ${steps.start.failed.map(m, m + ": " + steps.start.why[m]).join("; ")}. Who is down for good is given up by
          `quorate attest ${cluster.name} MEMBER --gone --despite-data --reason …`; give up nobody else. Then:
          `quorate run etcd-start-members --cluster ${cluster.name} --override backoff --reason …`.
    - name: any_started
      expect:
        that: 'steps.start.output.exists(m, has(steps.start.output[m].process))'
        message: >-
          No member could be started. ${size(steps.start.failed) == 0 ? "Those that were down are no voters any more."
          : steps.start.failed.map(m, m + ": " + steps.start.why[m]).join("; ") + ". Put that right and start them by hand."}
    - name: enough_started           # those that failed are not waited for
      when: 'size(etcd.voters.filter(m, !has(etcd.members[m].permanence))) >= quorum(size(etcd.voters))'
      expect:
        that: >-
          size(etcd.voters.filter(m, !has(etcd.members[m].permanence)
            && !(m in steps.start.failed && steps.start.kind[m] == "tool" && !etcd.members[m].may_run))) >= quorum(size(etcd.voters))
        message: >-
          There is no quorum without those that did not start.
          ${steps.start.failed.map(m, m + ": " + steps.start.why[m]).join("; ")}. Put that right and start them by hand.
    - name: quorum                   # or the proof that those who can come back are too few for one
      wait:
        until: >-
          etcd.has_quorum
            || size(etcd.voters.filter(m, !has(etcd.members[m].permanence))) < quorum(size(etcd.voters))
        timeout: 2m
        poll: 1s
    - name: enough
      expect:
        that: >-
          etcd.verdict in ["healthy", "degraded"]
            || size(etcd.voters.filter(m, !has(etcd.members[m].permanence))) >= quorum(size(etcd.voters))
        message: >-
          Those that could be started run, and they cannot be a quorum:
          ${size(etcd.voters.filter(m, has(etcd.members[m].permanence)))} of ${size(etcd.voters)} voters will not
          come back. What runs stays up, for a rebuild to choose from.
    - name: joined
      when: 'params.all'
      wait:
        until: >-
          steps.start.output.all(m, has(etcd.members[m].follows) && etcd.members[m].follows)
          || etcd.verdict in ["lost", "leaderless_alive"]
        timeout: 5m
        poll: 1s
  verify: >-
    etcd.has_quorum

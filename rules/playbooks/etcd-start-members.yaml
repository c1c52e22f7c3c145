# yaml-language-server: $schema=../schemas/playbook.schema.json
# The commonest way to lose a quorum: processes ended, and their data is there. They are started again.
#
# All at once, in any order: a member that is alone has no leader and waits for the others, and a start
# command that waits until its service is ready waits for them, too. Nothing is stopped, moved or rebuilt.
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
                when all hosts are done. Else stop ${m} and move its data away; then start the others by hand, or
                `quorate run etcd-start-members --cluster ${cluster.name}`.
    # Not all that was forgotten shows, as on a machine that was rolled back. But while nobody has forgotten, those who
    # lack something that was acknowledged are fewer than a quorum; see `outvoted`.
    - name: logs
      when: 'has(etcd.committed) && !(has(etcd.verdict) && etcd.verdict in ["healthy", "degraded"])'
      on_error: continue
      foreach:
        in: 'etcd.voters.filter(m, has(etcd.members[m].data) && etcd.members[m].data == "present")'
        as: m
        mode: {parallel: 9}
        do:
          - name: log
            etcd.log: {member: "${m}"}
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
          # One that has everything is always started. Of the others count those who may run and those who are started now;
          # one whose log cannot be read gives way to those whose log can.
          - name: outvoted
            when: >-
              has(steps.logs.output) && !(has(etcd.verdict) && etcd.verdict in ["healthy", "degraded"])
              && !(m in steps.logs.output && steps.logs.output[m].log.index >= etcd.committed.index
                && steps.logs.output[m].log.term >= etcd.committed.term)
            expect:
              that: >-
                etcd.voters.filter(v, !(v in steps.logs.output && steps.logs.output[v].log.index >= etcd.committed.index
                    && steps.logs.output[v].log.term >= etcd.committed.term)
                  && !(has(etcd.members[v].revision) && etcd.members[v].revision >= etcd.committed.revision)
                  && (etcd.members[v].may_run || (!has(etcd.members[v].permanence)
                    && (v in steps.logs.output || (v in steps.logs.failed && m in steps.logs.failed))))
                ).size() < quorum(size(etcd.voters))
              message: >-
                ${m} is not started: it is not seen to have all that was acknowledged (revision ${etcd.committed.revision}),
                nor are so many others that these could elect one of their own, and the rest would be lost. A member
                may have been emptied or rolled back. Start ${m} by hand only once a member that has it all runs, and no
                other that lacks it does.
          # Beside a majority that lives, one of these cannot vote, and may alone have what was written since the last read.
          - name: passed_by
            when: 'has(etcd.verdict) && etcd.verdict == "leaderless_alive"'
            expect:
              that: >-
                has(steps.logs.output) && etcd.voters.all(v, v in steps.logs.output || has(etcd.members[v].permanence))
                && steps.logs.output.all(best, (steps.logs.output[m].log.index >= steps.logs.output[best].log.index
                    && steps.logs.output[m].log.term >= steps.logs.output[best].log.term)
                  || steps.logs.output.filter(v, steps.logs.output[v].log.index < steps.logs.output[best].log.index
                    || steps.logs.output[v].log.term < steps.logs.output[best].log.term).size() < quorum(size(etcd.voters)))
              message: >-
                ${m} is not started: with it, members that lack what another one has could elect one of their own, or a log
                cannot be read. Bring back the member that hangs or is cut off first: `quorate clusters ${cluster.name}` shows it.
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
                ${m} was blocked by ${steps.unit.output.left_by}, which this quorate does not know: it may have built the
                cluster anew without it, and started, the old one would come back beside that. Find out from who ran it;
                `quorate doctor ${cluster.name}` gives the command that takes the block away.
          - name: not_disabled       # so is this, if a quieter one; also where nobody ever thought of it
            expect:
              that: '!has(steps.unit.output.disabled) || !steps.unit.output.disabled'
              message: "The unit of ${m} is disabled, so no boot starts it: somebody may want it off. If not, `systemctl enable` it; then it is started."
          - name: unblock            # a run that nobody knows any more stopped it, and never came to take its data out
            when: 'has(steps.unit.output.left_by)'
            host.service.unmask: {member: "${m}"}
          - name: process            # where quorate was away meanwhile, people may have built the cluster anew without it
            when: 'm in etcd.voters'
            host.service.start: {member: "${m}"}
            timeout: 90s
    - name: any_down
      expect:
        that: 'size(steps.start.output) + size(steps.start.failed) > 0'
        message: No member is known to be down with its data in place, so there is nobody to start.
    - name: any_started
      expect:
        that: 'steps.start.output.exists(m, has(steps.start.output[m].process))'
        message: >-
          No member could be started: the steps above say why. Put that right and start them by hand.
    - name: quorum                   # or the proof that those who can come back are too few for one
      wait:
        until: >-
          etcd.verdict in ["healthy", "degraded"]
            || (etcd.verdict == "single" && etcd.voters.exists(m, has(etcd.members[m].follows) && etcd.members[m].follows))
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
          steps.start.output.all(m, has(etcd.members[m].follows) && etcd.members[m].follows) || etcd.verdict == "lost"
        timeout: 5m
        poll: 1s
  verify: >-
    etcd.verdict in ["healthy", "degraded"]
    || (etcd.verdict == "single" && etcd.voters.exists(m, has(etcd.members[m].follows) && etcd.members[m].follows))

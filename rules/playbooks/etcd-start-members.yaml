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
        that: 'size(steps.start.output) > 0'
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

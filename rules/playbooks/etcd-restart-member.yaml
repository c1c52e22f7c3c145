# yaml-language-server: $schema=../schemas/playbook.schema.json
# One member runs and serves nobody, while the others hold the quorum: it hangs, or it finds no leader.
#
#   look - ASK - the others are a quorum without it - stop - start - it follows the leader again
#
# It ends by SIGTERM, with patience. SIGKILL only for one that a signal stopped, which takes no other: what it had
# acknowledged, the others have too. What could not be started again is not stopped, and one that waits for its disk
# is left alone: its next start would wait, too. Its data is not touched; a member that does not come up with it
# needs to be replaced. So on the way back it is only handed to its manager, as one that crashed: a run that parked
# for it would keep every other repair away.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restart-member
  description: Restart an etcd member that runs and serves nobody while the others hold the quorum.
spec:
  destroys: nothing
  params: {member: {type: member, required: true}}
  timeout: 20m
  steps:
    - name: state
      host.service.look: {member: "${params.member}"}
    - name: own_machine
      expect:
        that: >-
          !has(steps.state.output.owner) || !has(etcd.members[params.member].id)
          || steps.state.output.owner == etcd.members[params.member].id
        message: "What runs on the host of ${params.member} is another member (${steps.state.output.owner}). Nothing was stopped. Look where its `address` leads."
    - name: own_data            # one that began anew has a list of its own, and would elect itself
      expect:
        that: '!has(etcd.members[params.member].replaced)'
        message: "${params.member} is not restarted: ${etcd.members[params.member].replaced}. Stop it and move that data aside: then it is replaced."
    - name: not_forced
      expect:
        that: >-
          !has(steps.state.output.lists) || size(etcd.voters) == 1
          || etcd.voters.exists(v, v != params.member && has(etcd.members[v].id) && etcd.members[v].id in steps.state.output.lists)
        message: "${params.member} is not restarted: its data lists none of the other voters, as after a --force-new-cluster, and it would tell them to end. Ask who did that."
    - name: disk
      expect:
        that: '!has(steps.state.output.hangs_on) || steps.state.output.hangs_on != "disk"'
        message: >-
          ${params.member} hangs: ${steps.state.output.why}. A restart would wait for that disk, too: look at it, and at
          the host's kernel log. Once the disk answers, the member goes on by itself.
    - name: can_start
      expect:
        that: >-
          steps.state.output.running && !has(steps.state.output.forces) && !has(steps.state.output.unstartable)
          && (!has(steps.state.output.masked) || !steps.state.output.masked || has(steps.state.output.left_by))
        message: >-
          ${params.member} is not stopped, for it could not be started again: it does not run by now, or it is masked, or its
          kubelet is down, or its unit names another data directory, or it runs with --force-new-cluster, with which its next start throws the other members out. Put that right first.

    - name: ask
      approve: {show: [evidence, commands]}

    - name: now                  # the question may have stood for an hour
      host.service.look: {member: "${params.member}"}
    - name: as_it_was
      expect:
        that: >-
          steps.now.output.running && !has(steps.now.output.forces) && !has(steps.now.output.unstartable)
          && (!has(steps.now.output.masked) || !steps.now.output.masked || has(steps.now.output.left_by))
          && (!has(steps.now.output.hangs_on) || steps.now.output.hangs_on != "disk")
          && !has(etcd.members[params.member].replaced)
        message: >-
          Since the question ${params.member} was stopped or masked, or its unit, its data or its disk has changed. Nothing was
          stopped. Ask who is at work on it; the next attempt says what stands against a restart.
    - name: others               # one that votes counts, also where clients cannot reach it
      expect:
        that: >-
          etcd.voters.filter(v, v != params.member && has(etcd.members[v].follows) && etcd.members[v].follows).size()
            >= quorum(size(etcd.voters))
        message: >-
          The others are not a quorum without ${params.member}: it is not stopped. Bring another member back first.
    - name: needed
      expect:
        that: 'has(etcd.members[params.member].follows) && !etcd.members[params.member].follows'
        message: "${params.member} follows the leader again by itself, or nobody can tell. Nothing was stopped."

    - name: unblock              # an earlier run, which nobody knows any more, would keep it from being started again
      when: 'has(steps.state.output.left_by)'
      host.service.unmask: {member: "${params.member}"}
    - name: kill                 # only one that a signal stopped: nobody can tell it to end
      when: 'has(steps.now.output) ? steps.now.output.hangs : steps.state.output.hangs'
      host.service.kill: {member: "${params.member}"}
      undo: [{host.service.start: {member: "${params.member}", ended_by: crash}}]
    - name: killed
      expect:
        that: '!has(steps.kill.output) || !steps.kill.output.spared'
        message: "${params.member} runs and hangs no more: it is not stopped."
    - name: stop                 # asked again where quorate was away meanwhile: by then the quorum may rest on it
      when: >-
        etcd.voters.filter(v, v != params.member && has(etcd.members[v].follows) && etcd.members[v].follows).size()
          >= quorum(size(etcd.voters))
        && (has(steps.kill.output) || !(has(etcd.members[params.member].follows) && etcd.members[params.member].follows))
      host.service.stop: {member: "${params.member}"}
      timeout: 3m
      undo: [{host.service.start: {member: "${params.member}", ended_by: crash}}]
    - name: stopped
      expect:
        that: 'has(steps.stop.output)'
        message: "${params.member} follows the leader by now, or the others are no quorum without it any more: it is not restarted."
    - name: start
      host.service.start: {member: "${params.member}"}
      timeout: 2m
    - name: serves               # it reads its database first, and then what it missed; a lost quorum is not kept waiting
      wait:
        until: 'etcd.members[params.member].serving && etcd.members[params.member].follows || etcd.verdict in ["lost", "leaderless_alive"]'
        for: 3s
        timeout: 10m
        poll: 1s
  verify: 'etcd.members[params.member].follows'

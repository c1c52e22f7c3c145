# yaml-language-server: $schema=../schemas/playbook.schema.json
# A member without data that its service starts again and again gives up each time only because another one answers for
# it. While that one is stopped, two of them form an empty cluster under the old ids, which asks nobody for a password.
# Called before a survivor is stopped and the others are not fenced yet. Units stay blocked: the caller lets them go,
# once somebody answers them again.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-stop-blank-members
  description: Stop the voters that have no data and are started again and again.
spec:
  destroys: nothing
  timeout: 10m
  steps:
    - name: all_seen            # whose host misses one look would be passed over
      on_error: continue
      wait:
        until: >-
          etcd.voters.all(m, etcd.members[m].serving || etcd.members[m].host == ""
            || ((has(etcd.members[m].data) || has(etcd.members[m].permanence)) && hosts[etcd.members[m].host].reachable))
        timeout: 10s
        poll: 500ms
    - name: hung                # one that still reads its database is as silent as one that hangs
      on_error: continue
      foreach:
        in: 'etcd.members.filter(m, !etcd.members[m].serving && etcd.members[m].host != "" && hosts[etcd.members[m].host].reachable)'
        as: m
        mode: {parallel: 9}
        do:
          - name: seen
            host.service.look: {member: "${m}"}
    - name: each
      foreach:
        in: >-                  # of a volume that is not mounted no data is known, and etcd starts on the bare folder
          etcd.voters.filter(m, !(has(etcd.members[m].data) && etcd.members[m].data == "present")
            && !etcd.members[m].serving && etcd.members[m].host != "" && hosts[hosts.of_member(m)].reachable)
        as: m
        do:
          - name: tries
            host.service.look: {member: "${m}"}
          - name: between_tries
            when: '(steps.tries.output.running || steps.tries.output.maskable) && !steps.tries.output.hangs'
            on_error: continue    # of one that runs, `blank_stop` has to know it
            wait: {until: 'has(etcd.members[m].quiet)', timeout: 30s, poll: 300ms}     # not in step with its tries
          - name: blank_mask      # a unit that wants it, a socket or its supervisor would start it again
            when: 'etcd.members[m].quiet && has(etcd.members[m].quiet) && steps.tries.output.maskable && !steps.tries.output.hangs && steps.tries.output.data != "present"'
            host.service.mask:
              member: "${m}"
              hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
            undo:                 # one that stays blocked has no data to miss
              - host.service.unmask:
                  member: "${m}"
                  whose: "${steps.tries.output.on_demand ? 'ours' : 'any'}"
                  blank: "${has(self.output.blank) ? self.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
                when: 'hosts[hosts.of_member(m)].reachable'
          - name: blank_stop      # also one that was started between the look and the mask
            when: 'etcd.members[m].quiet && (steps.tries.output.running || has(steps.blank_mask.output)) && !steps.tries.output.hangs && steps.tries.output.data != "present"'
            host.service.stop: {member: "${m}"}
            timeout: 90s
            undo:
              - host.service.unmask:
                  member: "${m}"
                  whose: "${steps.tries.output.on_demand ? 'ours' : 'any'}"
                  blank: "${has(steps.blank_mask.output.blank) ? steps.blank_mask.output.blank : 'any'}"
                  hung: "${steps.hung.output.filter(v, steps.hung.output[v].seen.hangs)}"
                when: 'has(steps.blank_mask.output) && hosts[hosts.of_member(m)].reachable'
              - host.service.start: {member: "${m}"}
                when: 'has(etcd.members[m].data) && etcd.members[m].data == "present"'
          - name: blank_stopped
            when: 'has(steps.blank_stop.output) && steps.tries.output.running'
            record:
              note: "${m} has no data and was started again and again: it was stopped (of a static pod: its manifest was taken out of use), and this run does not start it until it joins, also where it is taken back."
          - name: stays_down
            when: '(steps.tries.output.running || steps.tries.output.maskable) && !steps.tries.output.hangs && steps.tries.output.data != "present"'
            expect:
              that: 'has(steps.blank_stop.output) && (!steps.tries.output.maskable || has(steps.blank_mask.output))'
              message: "${m} has no data and could be started, and it was not shown to serve nobody. Stop and mask it. No survivor was stopped."
    - name: none_missed         # unless no survivor runs, so that none is stopped
      when: '!etcd.voters.all(v, has(etcd.members[v].alive) && !etcd.members[v].alive)'
      foreach:
        in: 'etcd.voters.filter(m, !(m in steps.each.output) && !etcd.members[m].serving && etcd.members[m].host != "")'
        as: m
        do:
          - name: harmless      # a port that refuses is that of a machine that is on
            expect:
              that: >-
                (has(etcd.members[m].data) && etcd.members[m].data == "present") || (has(etcd.members[m].alive) && etcd.members[m].alive)
                || (!hosts[hosts.of_member(m)].reachable && !etcd.members[m].closed
                  && has(etcd.members[m].permanence) && etcd.members[m].permanence == "attested")
              message: >-
                The host of ${m} did not answer, and without data ${m} could begin an empty cluster while a survivor is
                stopped. No survivor was stopped; the next attempt asks again. If that host is lost: power it off, then
                `quorate attest`. Do not stop a survivor yourself until you have seen that every member without data is
                masked or its machine is off.

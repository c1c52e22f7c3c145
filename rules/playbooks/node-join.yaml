# yaml-language-server: $schema=../schemas/playbook.schema.json
# A host that is set up and not running becomes a node, and its member of the inventory, if it has one, a voter:
#
#   quorate run node-join --cluster NAME --set host=h4 --set node=n4 --reason …
#
#   look - ASK - hold its member - add it as a learner - start - promote - start the kubelet - wait until the node is ready
#
# There is no point of no return. Whatever fails, and wherever quorate is killed, all is taken back, the last step first,
# each with a time of its own: the kubelet is stopped, and then its node deleted; a voter is removed by its id and then
# stopped, a learner the other way round. Where one of these fails, all is done that does not rest on it, and the run
# parks with the rest listed. What stays is said in the run: the member is masked, for empty it would begin a cluster of
# its own, and what it had got lies in .quorate/<run>/failed.
#
# Certificates, kubeconfig and manifest are put there beforehand, by kubeadm's phases or whatever you use.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-join
  description: Join a host as a node and as a member of etcd, or leave the cluster as it was.
spec:
  destroys: nothing
  params:
    host: {type: host, required: true}
    node: {type: string, required: true}
    max_lag: {type: int, default: 100, min: 0}
  timeout: 1h
  steps:
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: found
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}
    - name: new
      expect:
        that: '!steps.found.output.there'
        message: "There is a node ${params.node} already. Nothing was changed. If its join has failed: node-join-revert."
    - name: no_other
      expect:
        that: '!nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host)'
        message: "${params.host} is a node of this cluster already, under another name. Nothing was changed."
    - name: kubelet
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest
      expect:
        that: '!steps.kubelet.output.running'
        message: "A kubelet runs on ${params.host} already, perhaps as another node. Nothing was changed."
    - name: member
      foreach:
        in: 'etcd.members.filter(m, etcd.members[m].host == params.host && !(m in etcd.voters))'
        as: m
        do:
          - name: room_for_it
            expect:
              that: >-
                etcd.verdict in ["healthy", "single"] && etcd.has_quorum && !etcd.members.exists(v, has(etcd.members[v].started) && !(v in etcd.voters))
              message: "The cluster is unhealthy, or another member is joining: etcd takes one at a time. Nothing was changed."
          - name: unit
            host.service.look: {member: "${m}"}
          - name: blank         # a pod whose manifest is in place counts as running; without a kubelet it has no process
            expect:
              that: >-
                (cluster.etcd.layout == "static_pods" ? !has(steps.unit.output.pid) : !steps.unit.output.running)
                && steps.unit.output.data != "present" && !has(steps.unit.output.unwritable)
                && !has(etcd.members[m].taken)
                && (!has(steps.unit.output.masked) || !steps.unit.output.masked || has(steps.unit.output.left_by))
              message: "${m} runs, has data, cannot write any, or was masked by somebody. Nothing was changed. etcd-rejoin-member puts old data aside."
          - name: joinable
            expect:
              that: '!has(steps.unit.output.unjoinable)'
              message: "${m} could not join: ${steps.unit.output.unjoinable}. Nothing was changed."
          - name: database
            etcd.space: {}
            retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}
          - name: its_room
            host.file.free_space: {member: "${m}", database: "${steps.database.output.bytes}"}
          - name: its_room_enough
            expect:
              that: '!has(steps.its_room.output.lacks)'
              message: "${m} could not join: ${steps.its_room.output.lacks}. Nothing was changed."
    - name: ask
      approve: {show: [evidence, commands]}
    - name: kubelet_now
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest_now
      expect:
        that: >-
          !steps.kubelet_now.output.running && !(params.node in nodes)
          && !nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host)
        message: "Somebody else has started a kubelet on ${params.host} meanwhile, or registered ${params.node}. That is left alone."

    - name: held
      foreach:
        in: 'steps.member.output.map(m, m)'
        as: m
        do:
          - name: not_in        # people may have joined it since the question, or while quorate was away
            expect:
              that: '!(m in etcd.voters) && !etcd.members[m].learner'
              message: "Somebody else has added ${m} meanwhile. That is left alone."
          - name: hold
            when: '!(m in etcd.voters) && !etcd.members[m].learner'
            host.service.mask: {member: "${m}"}
            undo:
              - host.service.mask: {member: "${m}"}
                when: '!(has(etcd.voters) && m in etcd.voters)'
              - host.service.unmask: {member: "${m}"}
                when: 'has(etcd.voters) && m in etcd.voters'
          - name: still_not_in
            expect:
              that: '!(m in etcd.voters) && !etcd.members[m].learner'
              message: "Somebody else has added ${m} meanwhile. That is left alone."
          - name: no_pod        # of a static pod: its manifest is taken out of use
            when: '!(m in etcd.voters) && !etcd.members[m].learner'
            host.service.stop: {member: "${m}"}
            undo:
              - host.service.mask: {member: "${m}"}
                when: '!(has(etcd.voters) && m in etcd.voters)'
          - name: stays_held
            record:
              note: "Where this run is taken back, ${m} stays masked, and what it had got lies in .quorate/${run.id}/failed."
    - name: kubelet_first       # it is what starts a static pod
      when: 'cluster.etcd.layout == "static_pods"'
      host.service.restart: {host: "${params.host}", service: kubelet}
      retry: {attempts: 5, delay: 5s, on: [tool, timeout, unavailable]}
      undo:                     # a voter that is still there by then needs it
        - host.service.halt: {host: "${params.host}", service: kubelet}
          when: '!(has(etcd.voters) && steps.member.output.exists(m, m in etcd.voters))'
        - kubernetes.forget_node:       # under whichever name it has registered
            host: "${params.host}"
            name: "${((has(nodes) ? nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host) : []) + [params.node])[0]}"
            only: new
          when: '!(has(etcd.voters) && steps.member.output.exists(m, m in etcd.voters))'
          retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}
    - name: join
      foreach:
        in: 'steps.member.output.map(m, m)'
        as: m
        do:
          - name: voter         # takes back what it has added, and nobody else
            call:
              playbook: etcd-join-member
              with:
                on_trial: true
                member: "${m}"
                source: "${etcd.voters.filter(v, has(etcd.members[v].leader) && etcd.members[v].leader)[0]}"
                max_lag: "${params.max_lag}"
    - name: kubelet_still
      when: 'cluster.etcd.layout != "static_pods"'
      host.service.diagnose: {host: "${params.host}", service: kubelet}
    - name: at_rest_still
      when: 'cluster.etcd.layout != "static_pods"'
      expect:
        that: >-
          !steps.kubelet_still.output.running && !(params.node in nodes)
          && !nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host)
        message: "Somebody else has started a kubelet on ${params.host} meanwhile, or registered ${params.node}. That is left alone."
    - name: kubelet_last
      when: 'cluster.etcd.layout != "static_pods"'
      host.service.restart: {host: "${params.host}", service: kubelet}
      retry: {attempts: 5, delay: 5s, on: [tool, timeout, unavailable]}
      undo:
        - host.service.halt: {host: "${params.host}", service: kubelet}
        - kubernetes.forget_node:       # under whichever name it has registered
            host: "${params.host}"
            name: "${((has(nodes) ? nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host) : []) + [params.node])[0]}"
            only: new
          retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}
    # Without a quorum no node is heard of, and nothing else is repaired while this run waits.
    - name: registered
      wait:
        until: >-
          params.node in nodes || nodes.exists(n, has(nodes[n].host) && nodes[n].host == params.host) || etcd.verdict == "lost"
        for: 3s
        timeout: 5m
        poll: 1s
    - name: named
      when: '!(has(etcd.verdict) && etcd.verdict == "lost")'
      expect:
        that: 'params.node in nodes'
        message: >-
          The kubelet of ${params.host} calls its node ${nodes.filter(n, has(nodes[n].host) && nodes[n].host == params.host).join(", ")},
          not ${params.node}.
    - name: ready
      wait: {until: 'nodes[params.node].ready || etcd.verdict == "lost"', for: 3s, timeout: 5m, poll: 1s}
    - name: quorum_stays
      expect:
        that: 'etcd.verdict != "lost" && nodes[params.node].ready'
        message: "etcd has lost its quorum during the join, or ${params.node} did not stay ready. Start the member that is down, if one is: the way back needs a quorum."

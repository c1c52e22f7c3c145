# yaml-language-server: $schema=../schemas/playbook.schema.json
# A join that somebody else began has failed, and has left a node that is never ready, or a member that does not take part.
#
#   look - ASK ==== point of no return ==== take its member out - stop the kubelet - delete the node - clear the host
#
# `datastore` says what the cluster keeps its data in: `etcd`, the host's member of the inventory is taken out by its id;
# `external`, nothing of it is touched; `dqlite`, the host's directory of it is moved aside.
#
# Once the member is out, each part is tried whatever became of the one before, and the run says what is left. Certificates go only
# when the kubelet has stopped: without them it would run on, and be of no use. A node with the annotation
# quorate.dev/keep-services: "true" keeps both, and so stays. /etc/quorate/leave on the host moves files aside: edit it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-join-revert
  description: Take back what a failed join has left of a node and of its member of etcd.
spec:
  destroys: nothing
  params:
    host: {type: host, required: true}
    node: {type: string, required: true}
    datastore: {type: string, default: etcd, pattern: "etcd|external|dqlite"}
    max_age: {type: duration, default: 6h}        # a node that is older did not fail to join: it broke
  timeout: 1h
  steps:
    - name: leads_itself        # the list that names the second one could never be read: no repair takes that for a loss
      when: 'params.datastore == "etcd" && etcd.verdict == "single"'
      expect:
        that: 'etcd.voters.all(m, has(etcd.members[m].follows) && etcd.members[m].follows)'
        message: >-
          The only voter that was seen, ${etcd.voters.join(", ")}, has no quorum. Of two voters one alone is none: was another one
          added, and not as a learner? Nothing was changed. Either start that one (--initial-cluster-state=existing) and run this
          again; or see that it stays off, copy the data of ${etcd.voters.join(", ")}, start it once with --force-new-cluster, and then without.
    - name: quorum
      when: 'params.datastore == "etcd"'
      expect:
        that: 'etcd.has_quorum'
        message: >-
          etcd has no quorum, and nobody can be taken out without one. Of two voters one alone is none. Nothing was changed.
          Either start the one that was added (--initial-cluster-state=existing) and run this again, or give it up:
          `quorate attest ${cluster.name} MEMBER --gone --reason …`, then
          `quorate run etcd-rebuild-hosts --cluster ${cluster.name} --reason …`.
    - name: found
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}
      register: was
    - name: failed_join
      expect:
        that: '!was.there || (was.on_host && !was.ready && age(was.made_at) <= params.max_age)'
        message: "The node ${params.node} is ready, is older than `max_age`, or is not on ${params.host}: its join did not fail. Nothing was changed."
    - name: no_other            # the name may be mistyped, and the host a node that serves
      expect:
        that: '!nodes.exists(n, n != params.node && has(nodes[n].host) && nodes[n].host == params.host)'
        message: "${params.host} is another node of this cluster. Nothing was changed."
    - name: no_voter            # its pod would be ended, and its certificates moved
      when: 'params.datastore != "etcd" && has(etcd.voters)'
      expect:
        that: '!etcd.voters.exists(m, etcd.members[m].host == params.host)'
        message: "${params.host} has a voter of etcd, which only `datastore=etcd` takes out. Nothing was changed."
    - name: member
      foreach:
        in: >-
          params.datastore != "etcd" ? [] : etcd.members.filter(m, etcd.members[m].host == params.host && has(etcd.members[m].started))
        as: m
        do:
          - name: new_member      # a voter that has taken part is known as new only by its node
            expect:
              that: 'was.there || etcd.members[m].learner || !etcd.members[m].started'
              message: "${m} is a voter that has taken part, and there is no node that shows it to be new. Nothing was changed."
          - name: arithmetic
            expect:
              that: >-
                etcd.members[m].learner || (size(etcd.voters) > 1
                && etcd.voters.filter(v, v != m && has(etcd.members[v].follows) && etcd.members[v].follows).size()
                  >= quorum(size(etcd.voters) - 1))
              message: "Without ${m} too few voters would be left. Nothing was changed."
    - name: ask
      approve: {show: [evidence, commands]}
    - name: again
      kubernetes.node: {host: "${params.host}", name: "${params.node}"}
    - name: still_failed        # by the look, too: that is asked again where the run is taken up after a break
      expect:
        that: '!steps.again.output.ready && !(has(nodes[params.node].ready) && nodes[params.node].ready)'
        message: "${params.node} is ready by now. Nothing was changed."
    - name: still_no_other
      expect:
        that: >-
          (!steps.again.output.there || steps.again.output.on_host)
          && !nodes.exists(n, n != params.node && has(nodes[n].host) && nodes[n].host == params.host)
        message: "By now ${params.host} is another node of this cluster, or ${params.node} is on another host. Nothing was changed."

    # ===== Point of no return. =====
    - name: claim
      irreversible: true
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]
    - name: still_quorum        # without one nobody is known to be a member, and this one would be taken for gone
      when: 'size(steps.member.output) > 0'
      expect:
        that: 'etcd.has_quorum'
        message: "etcd has no quorum any more, so nobody was taken out, and the host is as it was. Resume when it has one."
    - name: out                 # one that cannot be taken out may need its kubelet, its pod and its certificates
      foreach:
        in: 'steps.member.output.filter(m, has(etcd.members[m].started))'
        as: m
        do:
          - name: still_broken    # asked again where the run is resumed at the next step
            timeout: 2m
            expect:
              that: 'api.verdict in ["up", "degraded"] && !(has(nodes[params.node].ready) && nodes[params.node].ready)'
              message: "${params.node} is ready by now, or no API server tells: ${m} is left alone. Abandon this run, or resume it when one does."
          - name: voter_out       # while it still votes
            when: 'm in etcd.voters'
            etcd.member_remove: {id: "${etcd.members[m].id}"}
            retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout]}
          - name: still_out       # from here on a voter of this name is one that people have brought back
            expect:
              that: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
              message: "${m} votes again and is left alone: this run is behind the cluster. Abandon it."
          - name: hold
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            host.service.mask: {member: "${m}"}
          - name: stop
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            host.service.stop: {member: "${m}"}
            timeout: 90s
          - name: learner_out
            when: '!has(steps.voter_out.output) && !(m in etcd.voters)'
            etcd.member_remove: {id: "${etcd.members[m].id}"}
            retry: {attempts: 20, delay: 1s, on: [unhealthy_cluster, unavailable, timeout]}
          - name: data
            when: '(!has(etcd.voters) && !etcd.members[m].follows) || !(m in etcd.voters)'
            on_error: continue
            etcd.data_out: {member: "${m}", to: failed}
    # From here on a node that is ready is one that people have mended, and one of which nothing is heard may be.
    - name: heard
      on_error: continue
      wait: {until: 'api.verdict in ["up", "degraded"]', timeout: 2m, poll: 1s}
    - name: kubelet
      when: >-
        !was.keeps_services && !steps.again.output.keeps_services && has(api.verdict) && api.verdict in ["up", "degraded"]
        && !(has(nodes[params.node].ready) && nodes[params.node].ready)
      on_error: continue
      host.service.halt: {host: "${params.host}", service: kubelet}
    - name: node                # a kubelet that runs would register it again
      when: >-
        has(steps.kubelet.output) && has(api.verdict) && api.verdict in ["up", "degraded"]
        && !(has(nodes[params.node].ready) && nodes[params.node].ready)
      on_error: continue
      kubernetes.forget_node: {host: "${params.host}", name: "${params.node}"}
      retry: {attempts: 5, delay: 2s, on: [conflict, timeout, unavailable]}
    - name: clear
      on_error: continue
      foreach:
        in: 'params.datastore == "dqlite" ? ["1-pods", "2-certificates", "3-dqlite"] : ["1-pods", "2-certificates"]'
        as: part
        do:
          - name: leave
            when: >-
              has(steps.kubelet.output) && has(api.verdict) && api.verdict in ["up", "degraded"]
              && !(has(nodes[params.node].ready) && nodes[params.node].ready)
            host.run: {host: "${params.host}", argv: [/etc/quorate/leave, "${part}", "${run.id}"], changes: data}
            timeout: 5m
    - name: not_mended
      expect:
        that: '!(has(nodes[params.node].ready) && nodes[params.node].ready)'
        message: "${params.node} is ready by now: what was left of it is left alone. See above whether its member was taken out, then abandon this run."
    - name: left
      when: >-
        steps.out.output.exists(m, !has(steps.out.output[m].data)) || size(steps.clear.failed) > 0 || !has(steps.node.output)
        || steps.clear.output.exists(part, !has(steps.clear.output[part].leave))
      record:
        note: >-
          Left to be done by hand: ${(steps.out.output.filter(m, !has(steps.out.output[m].data)).map(m, "stop " + m + " and move its data aside")
          + (has(steps.kubelet.output) ? [] : ["stop the kubelet, then remove its certificates"])
          + (has(steps.node.output) ? [] : ["kubectl delete node " + params.node])
          + steps.clear.output.filter(part, has(steps.kubelet.output) && !has(steps.clear.output[part].leave))
            .map(part, part + ": no API server told that the node is not ready")
          + steps.clear.failed.map(part, part + ": " + steps.clear.why[part])).join("; ")}.
  verify: 'steps.member.output.all(m, has(etcd.voters) && !has(etcd.members[m].started))'

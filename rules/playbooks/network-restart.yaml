# yaml-language-server: $schema=../schemas/playbook.schema.json
# Many nodes are not ready at once while the API answers: what they share is their network. Its daemon sets are
# restarted as they stand there; nothing is fetched and no manifest applied.
#
#   find - ASK - pause health checks - restart the plugin - kube-proxy, where that did not help - the nodes are ready again
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: network-restart
  description: Restart the daemon sets of the pod network and kube-proxy, where many nodes are not ready at once.
spec:
  destroys: nothing
  params:
    also: {type: list, default: []}     # daemon sets of a network that quorate does not know by name
    despite: {type: list, default: []}  # healers that you answer for: cluster-api, medik8s
  timeout: 1h
  steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet says that its node is not ready. Nothing was restarted.
    - name: network
      kubernetes.network: {also: "${params.also}"}
    - name: known
      expect:
        that: 'size(steps.network.output.names) > 0'
        message: No daemon set of a known network is there. Name yours in `also`. Nothing was restarted.
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_needed        # the question may have stood for long
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: The nodes came back meanwhile, or others work on them by now. Nothing was restarted.
    - name: checks              # they hold back while many nodes are ill, and would replace the last ones to come back
      kubernetes.pause_health_checks: {despite: "${params.despite}"}
      finally: [{kubernetes.resume_health_checks: {}}]
    - name: kept_away           # those of now: who is cordoned later has not got well by that
      foreach:
        in: 'nodes.filter(n, has(nodes[n].verdict) && nodes[n].verdict == "excluded")'
        as: node
        do:
          - name: not_waited_for
            record: {note: "${node} is kept away by somebody else, and is not waited for."}
    - name: begun               # what becomes of nodes from now on is put down to this run
      kubernetes.network: {also: "${params.also}"}
    - name: parts
      foreach:
        in: '["plugin", "proxy"]'
        as: part
        # a node fell silent; or all are back; or some are, and the rest are few enough to be repaired one by one
        until: >-
          nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable" && nodes[n].since > steps.begun.output.at)
          || nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)
          || (nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.begun.output.at && nodes[n].ready)
            && size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40)
        do:
          - name: restart
            foreach:
              in: 'steps.network.output.names.filter(name, (name == "kube-proxy") == (part == "proxy"))'
              as: name
              do:
                - name: gitops          # refused while Argo CD or Flux rolls it out, or where nobody can tell
                  kubernetes.pause_gitops: {kind: daemonset, namespace: "${steps.network.output.namespaces[name]}", name: "${name}"}
                  finally: [{kubernetes.resume_gitops: {}}]
                - name: rollout
                  kubernetes.rollout_restart: {kind: daemonset, namespace: "${steps.network.output.namespaces[name]}", name: "${name}"}
                - name: helps
                  on_error: continue
                  wait:
                    until: >-
                      nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable" && nodes[n].since > steps.begun.output.at)
                      || nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)
                      || (nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.begun.output.at && nodes[n].ready)
                        && size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40)
                    for: 10s
                    timeout: 10m
                    poll: 5s
    - name: last_ones           # also where it fails: who is not back by then is the health checks', cordoned or not
      when: 'steps.checks.output.any'
      on_error: continue
      wait:
        until: >-
          nodes.all(n, has(nodes[n].verdict) && (nodes[n].ready || nodes[n].deleting
            || (nodes[n].verdict == "unreachable" && nodes[n].since < steps.begun.output.at)))
        timeout: 10m
        poll: 5s
    - name: not_worse
      expect:
        that: '!nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable" && nodes[n].since > steps.begun.output.at)'
        message: Nodes are silent that were not known to be before, and nothing more was restarted. Look at their way to the API.
    - name: ready
      expect:
        that: >-
          nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)
          || (nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.begun.output.at && nodes[n].ready)
            && size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40)
        message: >-
          The network was restarted, and ${size(nodes.filter(n, !has(nodes[n].ready) || !nodes[n].ready))} nodes are still
          not ready: `quorate clusters ${cluster.name}` says what the kubelet of each reports.

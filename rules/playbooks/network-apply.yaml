# yaml-language-server: $schema=../schemas/playbook.schema.json
# The daemon set of the pod network, or its config map, is gone or was spoilt: no restart helps. It is put back from a
# manifest that you keep where quorate runs, and pin by its digest. Nothing is ever fetched.
#
#   dry run - ASK, with the diff - pause health checks, Argo CD and Flux - apply that diff and no other - the nodes are ready again
#
# What was applied stays, also where it does not help; the diff in the run has the old values. Pods read a changed config
# map when they are made anew: where their daemon set stays as it is, `network-restart` does that.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: network-apply
  description: Apply a pinned local manifest of the pod network, after its diff was shown.
spec:
  destroys: nothing
  params:
    file: {type: string, required: true}        # a daemon set and its config maps, each with its namespace
    sha256: {type: string, required: true}
    conflicts: {type: string, default: refuse}  # overwrite: also fields that somebody else has set otherwise
    despite: {type: list, default: []}  # healers that you answer for: cluster-api, medik8s
  timeout: 1h
  steps:
    - name: needed
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: No kubelet says that its node is not ready. Nothing was applied.
    - name: tried
      kubernetes.diff: {file: "${params.file}", sha256: "${params.sha256}", conflicts: "${params.conflicts}"}
    - name: differs
      expect:
        that: 'steps.tried.output.diff != ""'
        message: >-
          Every field of the manifest already has that value, so nothing was applied. Fields that somebody added, such as a node
          selector, are neither compared nor taken away: `kubectl get --show-managed-fields -o yaml` shows them.
    - name: one_at_a_time
      expect:
        that: 'size(steps.tried.output.namespaces) <= 1'
        message: Several daemon sets that are there would be rolled out at once. Give each a file. Nothing was applied.
    - name: ask
      approve: {show: [evidence, commands]}
    - name: still_needed        # the question may have stood for long
      expect:
        that: 'nodes.exists(n, nodes[n].verdict == "not_ready")'
        message: The nodes came back meanwhile, or others work on them by now. Nothing was applied.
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
    - name: gitops              # refused while Argo CD or Flux rolls it out, or where nobody can tell
      when: 'size(steps.tried.output.namespaces) == 1'
      kubernetes.pause_gitops:
        kind: daemonset
        namespace: "${steps.tried.output.namespaces.map(name, steps.tried.output.namespaces[name])[0]}"
        name: "${steps.tried.output.namespaces.map(name, name)[0]}"
      finally: [{kubernetes.resume_gitops: {}}]
    - name: apply
      kubernetes.apply:
        file: "${params.file}"
        sha256: "${params.sha256}"
        conflicts: "${params.conflicts}"
        diff: "${steps.tried.output.diff}"
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
    - name: helps               # all are back; or some are, and the rest are few enough to be repaired one by one
      on_error: continue
      wait:
        until: >-
          nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)
          || (nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.apply.output.at && nodes[n].ready)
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
            || (nodes[n].verdict == "unreachable" && nodes[n].since < steps.apply.output.at)))
        timeout: 10m
        poll: 5s
    - name: ready               # a node that fell silent is not one that got well
      expect:
        that: >-
          nodes.all(n, (has(nodes[n].ready) && nodes[n].ready) || n in steps.kept_away.output)
          || (nodes.exists(n, has(nodes[n].recovered_at) && nodes[n].recovered_at >= steps.apply.output.at && nodes[n].ready)
            && size(nodes.filter(n, !has(nodes[n].verdict) || nodes[n].verdict == "not_ready")) * 100 <= size(nodes) * 40
            && !nodes.exists(n, has(nodes[n].verdict) && nodes[n].verdict == "unreachable" && nodes[n].since > steps.apply.output.at))
        message: >-
          The manifest was applied and stays so, and ${size(nodes.filter(n, !has(nodes[n].ready) || !nodes[n].ready))} nodes
          are not ready: `quorate clusters ${cluster.name}` says what is known of each. Pods read a changed config map only
          when they are made anew: `quorate run network-restart --cluster ${cluster.name} --reason …` does that.

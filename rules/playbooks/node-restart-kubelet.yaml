# yaml-language-server: $schema=../schemas/playbook.schema.json
# A node is not ready, and its host answers: what is dead there is started anew, the container runtime or the kubelet.
#
#   look - would a restart help? - ASK - pause other healers - restart - ready, and heard of twice since
#
# Its containers run on meanwhile. A full disk, a certificate that ended and a unit that somebody masked are told and not
# restarted away. A kubelet that reports once that it is ready has proven nothing: it does so before it knows better.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-restart-kubelet
  description: Restart the kubelet, or the container runtime where that is dead, of one node that is not ready.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true}
    despite: {type: list, default: []}  # controllers to ignore: karpenter, cluster-api, medik8s, system-upgrade, kured
  timeout: 20m
  steps:
    - name: look
      host.service.diagnose: {host: "${hosts.of_node(params.node)}", service: kubelet}
    - name: helps
      expect:
        that: '!(steps.look.output.trouble in ["off", "disk_full", "certificate"])'
        message: "A restart does not help ${params.node}, and nothing was restarted: ${steps.look.output.why}."

    # A kubelet that was restarted and has reached no API server since leaves its static pods as they are: the API server
    # of its own host would neither end nor begin any more (kubernetes#105543).
    - name: no_dead_plane
      expect:
        that: >-
          !nodes[params.node].control_plane || (has(api.servers)
            && api.servers.exists(s, s.host == hosts.of_node(params.node) && has(s.ready) && s.ready))
        message: >-
          ${params.node} is a control plane, and its own API server is not ready, or is not known to be: its kubelet is not
          restarted. Mend the API server first (playbook api-server-restart), and mark its host `control_plane: true`.

    - name: controllers         # obstacles are found before the approval request
      kubernetes.check_healers: {node: "${params.node}", despite: "${params.despite}"}

    - name: ask
      approve: {show: [evidence, commands]}

    - name: still_needed        # the question may have stood for hours
      expect:
        that: '!nodes[params.node].ready'
        message: "${params.node} came back meanwhile, or nobody can tell. Nothing was restarted."

    - name: healers             # refused where another one is at work on the node, or cannot be kept from it
      kubernetes.pause_healers: {node: "${params.node}", despite: "${params.despite}"}
      finally: [{kubernetes.resume_healers: {node: "${params.node}"}}]

    - name: runtime               # dead, or it hangs: beside such a one no kubelet comes up again
      when: 'steps.look.output.trouble == "runtime" || nodes[params.node].runtime_down'
      host.service.restart: {host: "${hosts.of_node(params.node)}", service: runtime}
      retry: {attempts: 2, delay: 5s}
    - name: kubelet               # one that runs finds its runtime again by itself
      when: '!has(steps.runtime.output) || !steps.look.output.running'
      host.service.restart: {host: "${hosts.of_node(params.node)}", service: kubelet}
      retry: {attempts: 2, delay: 5s}

    - name: ready
      wait:
        until: >-
          nodes[params.node].ready && nodes[params.node].renewed_twice_since
            > (has(steps.kubelet.output) ? steps.kubelet.output.at : steps.runtime.output.at)
        for: 10s
        timeout: 5m
        poll: 5s
  verify: 'nodes[params.node].ready'

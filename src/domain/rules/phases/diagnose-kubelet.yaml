title: Diagnose the kubelet
before: [restart-kubelet]
steps:
    - name: has_host
      expect:
        that: 'has(nodes[params.node].host)'
        message: "quorate has no access to the host of ${params.node}. Set `kubernetes.nodes`, or list it in `hosts`."
    - name: look
      host.service.diagnose: {host: "${hosts.of_node(params.node)}", service: kubelet}
    - name: helps
      expect:
        that: '!(steps.look.output.trouble in ["off", "disk_full", "certificate"])'
        message: "A restart would not help ${params.node}, so nothing was restarted: ${steps.look.output.why}."

    # A restarted kubelet ignores its static pods until it reaches an API server (kubernetes#105543).
    - name: no_dead_plane
      let:
        its_api_server_is_ready: >-
          has(api.servers) && api.servers.exists(s, s.host == hosts.of_node(params.node) && has(s.ready) && s.ready)
      expect:
        that: '!nodes[params.node].control_plane || its_api_server_is_ready'
        message: >-
          The kubelet was not restarted, because ${params.node} is a control plane node and its API server is not known
          to be ready. Fix the API server first (playbook api-server-restart), and make sure that its host has
          `control_plane: true`.
    - name: controllers
      kubernetes.check_healers: {node: "${params.node}", despite: "${params.despite}"}

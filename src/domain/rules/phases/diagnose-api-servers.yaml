title: Diagnose the API servers
before: [restart-api-servers]
steps:
    - name: host_access
      expect:
        that: 'cluster.hosts.exists(h, cluster.hosts[h].control_plane)'
        message: >-
          Restarting an API server needs host access, which neither a kubeconfig nor the Helm chart gives. Nothing was
          restarted. Check etcd and the API server's log. Outside the cluster, list the control plane nodes in the
          cluster's `hosts`, each with a `transport` and `control_plane: true`.

    # A host that cannot be reached is reported at the end.
    - name: found
      foreach:
        in: 'api.servers.filter(s, !has(s.ready) || !s.ready).map(s, s.host)'
        as: h
        do:
          - name: look
            host.service.diagnose: {host: "${h}", service: api_server}
      on_error: continue
    - name: etcd_first
      expect:
        that: 'etcd.has_quorum'
        message: >-
          etcd has no quorum (${etcd.verdict}), and API servers cannot work without it. Nothing was restarted. The API
          servers recover by themselves once etcd is back, which can take 5m for a static pod.
    - name: any_down
      expect:
        that: 'size(steps.found.output) + size(steps.found.failed) > 0'
        message: "No host with `control_plane: true` has an API server that is not ready, so nothing was restarted."
    - name: helps
      let:
        findings: 'steps.found.output'
        restartable: '["starts", "stopped", "crashes", "hangs", "kubelet", "runtime"]'
        is_excluded[h]: 'api.servers.exists(s, s.host == h && s.kept_away)'
        reasons: >-
          findings.map(h, h + ": " + (is_excluded[h]
          ? "its node is cordoned or under maintenance" : findings[h].look.why))
        failures: 'steps.found.failed.map(h, h + ": " + steps.found.why[h])'
      expect:
        that: >-
          findings.exists(h, findings[h].look.trouble in restartable
          && !is_excluded[h])
        message: >-
          A restart would not help, so nothing was restarted. ${(reasons + failures).join(" | ")}

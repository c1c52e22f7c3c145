title: Restart the API servers
after: [diagnose-api-servers]
needs_approval: true
steps:
    # Skips a server that has recovered, or that someone is working on while another serves. Stops when one that was
    # down is ready, one that was ready is down, or etcd has lost its quorum.
    - name: restart
      let:
        findings: 'steps.found.output'
        restartable: '["starts", "stopped", "crashes", "hangs", "kubelet", "runtime"]'
        is_left_alone[h]: 'api.servers.exists(s, s.host == h && (s.kept_away || (has(s.ready) && s.ready)))'
        some_server_changed: >-
          api.servers.exists(s, has(s.ready) && s.ready == (s.host in findings || s.host in steps.found.failed))
      foreach:
        in: 'findings.filter(h, findings[h].look.trouble in restartable && !is_left_alone[h])'
        as: h
        until: 'some_server_changed || !etcd.has_quorum'
        do:
          - name: runtime
            when: 'steps.found.output[h].look.trouble == "runtime"'
            host.service.restart: {host: "${h}", service: runtime}
          # The kubelet may have exited with the runtime, and the server may hang for its own reasons.
          - name: again
            when: 'has(steps.runtime.output)'
            host.service.diagnose: {host: "${h}", service: api_server}
          - name: kubelet
            when: '(has(steps.again.output) ? steps.again.output.trouble : steps.found.output[h].look.trouble) == "kubelet"'
            host.service.restart: {host: "${h}", service: kubelet}
          - name: unit
            when: '!steps.found.output[h].look.pod && steps.found.output[h].look.trouble != "starts"'
            host.service.restart: {host: "${h}", service: api_server}
          # A static pod is restarted by moving its manifest. A kubelet that is restarted while the API is down would
          # ignore the pod (kubernetes#105543), so only a dead kubelet is started.
          - name: out
            let:
              trouble: 'has(steps.again.output) ? steps.again.output.trouble : findings[h].look.trouble'
            when: 'findings[h].look.pod && trouble in ["stopped", "crashes", "hangs"]'
            host.static_pod.move_out: {host: "${h}", service: api_server}
            finally: [{host.static_pod.move_in: {host: "${h}", service: api_server}}]
          - name: in
            when: 'has(steps.out.output)'
            host.static_pod.move_in: {host: "${h}", service: api_server}
          # A static pod's own probes give it two minutes to start.
          - name: ready
            wait:
              until: 'api.servers.exists(s, s.host == h && has(s.ready) && s.ready)'
              for: 5s
              timeout: 4m
              poll: 2s
              message: "The API server on ${h} did not become ready. Check its log."
      on_error: continue
    - name: not_worse
      let:
        healthy_server_failed: >-
          api.servers.exists(s, has(s.ready) && !s.ready && !(s.host in findings) && !(s.host in steps.found.failed))
      expect:
        that: 'etcd.has_quorum && !healthy_server_failed'
        message: >-
          An API server that was ready has failed during the run, or etcd has lost quorum. No further control plane host
          was changed.
    - name: recovered
      let:
        reasons: 'findings.map(h, h + ": " + findings[h].look.why)'
        failures: 'steps.found.failed.map(h, h + ": " + steps.found.why[h])'
      expect:
        that: >-
          api.servers.exists(s, has(s.ready) && s.ready && (s.host in steps.found.output || s.host in steps.found.failed))
        message: >-
          No API server recovered. Diagnosis: [${(reasons + failures).join(" | ")}]. Restart errors:
          [${steps.restart.failed.map(h, h + ": " + steps.restart.why[h]).join(" | ")}].

title: Restart the API servers
after: [diagnose-api-servers]
needs_approval: true
steps:
    # Skips a server that has recovered, or that someone is working on while another serves. Stops when one that was
    # down is ready, one that was ready is down, or etcd has lost its quorum.
    - name: restart
      foreach:
        in: >-
          steps.found.output.filter(h, steps.found.output[h].look.trouble
            in ["starts", "stopped", "crashes", "hangs", "kubelet", "runtime"]
            && !api.servers.exists(s, s.host == h && (s.kept_away || (has(s.ready) && s.ready))))
        as: h
        until: >-
          api.servers.exists(s, has(s.ready) && s.ready == (s.host in steps.found.output || s.host in steps.found.failed))
          || !etcd.has_quorum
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
            when: >-
              steps.found.output[h].look.pod
              && (has(steps.again.output) ? steps.again.output.trouble : steps.found.output[h].look.trouble) in ["stopped", "crashes", "hangs"]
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
      expect:
        that: >-
          etcd.has_quorum && !api.servers.exists(s, has(s.ready) && !s.ready
            && !(s.host in steps.found.output) && !(s.host in steps.found.failed))
        message: >-
          An API server that was ready has failed during the run, or etcd has lost quorum. No further control plane host
          was changed.
    - name: recovered
      expect:
        that: >-
          api.servers.exists(s, has(s.ready) && s.ready && (s.host in steps.found.output || s.host in steps.found.failed))
        message: >-
          No API server recovered. Diagnosis: [${(steps.found.output.map(h, h + ": " + steps.found.output[h].look.why) +
          steps.found.failed.map(h, h + ": " + steps.found.why[h])).join(" | ")}]. Restart errors:
          [${steps.restart.failed.map(h, h + ": " + steps.restart.why[h]).join(" | ")}].

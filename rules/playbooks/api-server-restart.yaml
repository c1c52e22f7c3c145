# yaml-language-server: $schema=../schemas/playbook.schema.json
# API servers are down. They have no state of their own, and most often it is not their fault: so each control plane is
# looked at before any is touched, and what a restart does not cure is told and left alone.
#
#   look at each that is not ready - etcd first? - does a restart help? - ASK - one after the other: start it anew, wait
#
# It ends with the first that is ready again, wherever that is: each control plane is asked by itself, and none speaks for
# the others. Where a server that was ready goes down meanwhile, or etcd loses its quorum, no other one is touched.
#
# A static pod is started anew by its manifest, which is moved out of the kubelet's folder and back in. Its kubelet is
# never restarted while the API is down, for it would leave the pod as it is (kubernetes#105543); a dead one is started.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: api-server-restart
  description: Start API servers anew, one control plane after the other, until one is ready again.
spec:
  destroys: nothing
  timeout: 1h
  steps:
    - name: found
      foreach:
        in: 'api.servers.filter(s, !has(s.ready) || !s.ready).map(s, s.host)'
        as: h
        do:
          - name: look
            host.service.diagnose: {host: "${h}", service: api_server}
      on_error: continue           # who cannot be asked is told at the end
    - name: etcd_first
      expect:
        that: 'etcd.has_quorum'
        message: >-
          etcd has no quorum (${etcd.verdict}), and without it no API server works: nothing was restarted. Once etcd is back, they come
          back by themselves, a static pod within five minutes.
    - name: any_down
      expect:
        that: 'size(steps.found.output) + size(steps.found.failed) > 0'
        message: "No host with `control_plane: true` has an API server that is not ready, so nothing was restarted."
    - name: helps
      expect:
        that: >-
          steps.found.output.exists(h, steps.found.output[h].look.trouble
            in ["starts", "stopped", "crashes", "hangs", "kubelet", "runtime"]
            && !api.servers.exists(s, s.host == h && s.kept_away))
        message: >-
          A restart does not help, and nothing was restarted. ${(steps.found.output.map(h, h + ": "
          + (api.servers.exists(s, s.host == h && s.kept_away) ? "its node is cordoned or being worked on" : steps.found.output[h].look.why))
          + steps.found.failed.map(h, h + ": " + steps.found.why[h])).join("; ")}.

    - name: ask
      approve: {show: [evidence, commands]}

    - name: restart
      foreach:
        # not one that came back while the question stood; and while another one serves, none that somebody works on
        in: >-
          steps.found.output.filter(h, steps.found.output[h].look.trouble
            in ["starts", "stopped", "crashes", "hangs", "kubelet", "runtime"]
            && !api.servers.exists(s, s.host == h && (s.kept_away || (has(s.ready) && s.ready))))
        as: h
        # one of those that were down is ready, one that was ready is not, or etcd is gone
        until: >-
          api.servers.exists(s, has(s.ready) && s.ready == (s.host in steps.found.output || s.host in steps.found.failed))
          || !etcd.has_quorum
        do:
          - name: runtime
            when: 'steps.found.output[h].look.trouble == "runtime"'
            host.service.restart: {host: "${h}", service: runtime}
          - name: again            # the kubelet may have ended with it, and the server may hang by itself
            when: 'has(steps.runtime.output)'
            host.service.diagnose: {host: "${h}", service: api_server}
          - name: kubelet
            when: '(has(steps.again.output) ? steps.again.output.trouble : steps.found.output[h].look.trouble) == "kubelet"'
            host.service.restart: {host: "${h}", service: kubelet}
          - name: unit
            when: '!steps.found.output[h].look.pod && steps.found.output[h].look.trouble != "starts"'
            host.service.restart: {host: "${h}", service: api_server}
          - name: out
            when: >-
              steps.found.output[h].look.pod
              && (has(steps.again.output) ? steps.again.output.trouble : steps.found.output[h].look.trouble) in ["stopped", "crashes", "hangs"]
            host.static_pod.move_out: {host: "${h}", service: api_server}
            finally: [{host.static_pod.move_in: {host: "${h}", service: api_server}}]
          - name: in
            when: 'has(steps.out.output)'
            host.static_pod.move_in: {host: "${h}", service: api_server}
          - name: ready            # a static pod has two minutes to start, by its own probes
            wait:
              until: 'api.servers.exists(s, s.host == h && has(s.ready) && s.ready)'
              for: 5s
              timeout: 4m
              poll: 2s
      on_error: continue

    - name: not_worse
      expect:
        that: >-
          etcd.has_quorum && !api.servers.exists(s, has(s.ready) && !s.ready
            && !(s.host in steps.found.output) && !(s.host in steps.found.failed))
        message: >-
          It got worse meanwhile: an API server that was ready is not any more, or etcd has lost its quorum. No other
          control plane was touched.
    - name: recovered
      expect:
        that: >-
          api.servers.exists(s, has(s.ready) && s.ready && (s.host in steps.found.output || s.host in steps.found.failed))
        message: >-
          No API server is ready again. Before: ${(steps.found.output.map(h, h + ": " + steps.found.output[h].look.why)
          + steps.found.failed.map(h, h + ": " + steps.found.why[h])).join("; ")}. Started anew:
          ${steps.restart.failed.map(h, h + ": " + steps.restart.why[h]).join("; ")}.
  verify: 'api.verdict in ["up", "degraded"]'

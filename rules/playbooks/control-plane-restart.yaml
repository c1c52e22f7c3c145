# yaml-language-server: $schema=../schemas/playbook.schema.json
# The revision of etcd went back, or was not raised past what was lost: whoever watches it hears nothing until it has
# caught up, and goes on believing in what is gone. Called by etcd-force-new-cluster; by hand after a restore of your own.
#
# All API servers first, one after the other; then the controllers and schedulers, which watch those. One that cannot be
# restarted keeps no other from it, and is named.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: control-plane-restart
  description: Restart the API servers, controllers and schedulers, so that none keeps what it had cached.
spec:
  destroys: nothing
  timeout: 1h
  steps:
    - name: services
      foreach:
        in: '["api_server", "controller_manager", "scheduler"]'
        as: service
        do:
          - name: planes
            on_error: continue
            foreach:
              in: 'api.servers.map(s, s.host)'
              as: h
              do:
                - name: look
                  host.service.diagnose: {host: "${h}", service: "${service}"}
                - name: unit            # one that is down has no cache
                  when: 'steps.look.output.running && !steps.look.output.pod'
                  host.service.restart: {host: "${h}", service: "${service}"}
                - name: out
                  when: 'steps.look.output.running && steps.look.output.pod'
                  host.static_pod.move_out: {host: "${h}", service: "${service}"}
                  finally: [{host.static_pod.move_in: {host: "${h}", service: "${service}"}}]
                - name: in
                  when: 'has(steps.out.output)'
                  host.static_pod.move_in: {host: "${h}", service: "${service}"}
                - name: ready
                  when: 'service == "api_server" && steps.look.output.running'
                  wait: {until: 'api.servers.exists(s, s.host == h && has(s.ready) && s.ready)', timeout: 4m, poll: 1s}
          - name: left
            when: 'size(steps.planes.failed) > 0'
            record:
              note: >-
                Restart ${service} by hand, it may still believe in what is lost.
                ${steps.planes.failed.map(h, h + ": " + steps.planes.why[h]).join("; ")}.

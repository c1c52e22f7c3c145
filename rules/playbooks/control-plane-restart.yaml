# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts the control plane after the etcd revision has gone backwards. Until then, watches receive no events and caches
# keep lost objects. etcd-force-new-cluster calls this playbook. Run it yourself after a manual restore.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: control-plane-restart
  description: Restart the API servers, controller managers and schedulers.
spec:
  destroys: nothing
  timeout: 1h
  steps:
    - name: host_access
      expect:
        that: 'cluster.hosts.exists(h, cluster.hosts[h].control_plane)'
        message: >-
          Restarting the control plane needs host access, which a kubeconfig does not give. Nothing was restarted. List the
          control plane nodes in the cluster's `hosts`, each with a `transport` and `control_plane: true`.

    # API servers go first, because the controllers and schedulers watch them.
    - name: services
      title: Restart the control plane services
      foreach:
        in: '["api_server", "controller_manager", "scheduler"]'
        as: service
        do:
          # A host that fails does not keep the others from being restarted.
          - name: planes
            on_error: continue
            foreach:
              in: 'api.servers.map(s, s.host)'
              as: h
              do:
                - name: look
                  host.service.diagnose: {host: "${h}", service: "${service}"}
                # A service that is down has no cache.
                - name: unit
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
                  wait:
                    until: 'api.servers.exists(s, s.host == h && has(s.ready) && s.ready)'
                    timeout: 4m
                    poll: 1s
                    message: "The API server on ${h} did not become ready. Check its log."
          - name: left
            when: 'size(steps.planes.failed) > 0'
            record:
              note: >-
                ${service} was not restarted on every host, and may still cache lost data. Restart it manually on these
                hosts after this run. ${steps.planes.failed.map(h, h + ": " + steps.planes.why[h]).join(" | ")}

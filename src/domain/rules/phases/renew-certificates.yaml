title: Renew the certificates and restart the control plane
after: [check-certificates]
needs_approval: true
steps:
    # Open connections outlive their certificates, but a restarted pod needs new ones. So after an expiry, nothing is
    # restarted until every host has its new files.
    - name: all_hosts
      when: 'etcd.certificates.own_expired || steps.found.output.exists(m, steps.found.output[m].files.expires <= now)'
      foreach:
        in: 'etcd.voters'
        as: m
        do:
          - name: renew_expired
            host.certificates.renew: {member: "${m}"}
    # The kubelet waits up to five minutes before it starts a member that has crashed.
    - name: majority
      when: 'has(steps.all_hosts.output)'
      wait:
        until: 'size(etcd.voters.filter(m, m in etcd.certificates.current)) >= quorum(size(etcd.voters))'
        timeout: 7m
        poll: 2s
        message: >-
          The files were renewed, but most members do not serve them, so nothing was restarted. Check etcd's logs, then
          run `quorate run kubeadm-renew-certificates --cluster ${cluster.name} --reason '…'`.

    # A member that is down goes last, because its API server cannot become ready.
    - name: each_host
      foreach:
        in: 'etcd.voters.filter(v, v in etcd.certificates.current) + etcd.voters.filter(v, !(v in etcd.certificates.current))'
        as: m
        do:
          - name: healthy
            when: '!has(steps.all_hosts.output)'
            wait:
              until: 'etcd.has_quorum && size(etcd.not_following) == 0'
              for: 5s
              timeout: 1m
              poll: 1s
              message: "Not every voter follows the leader, so the renewal stopped before the host of ${m}. Repair ${cluster.name} first."
          - name: state
            host.certificates.inspect: {member: "${m}"}
          - name: kubelet
            expect:
              that: 'steps.state.output.kubelet || size(steps.state.output.services) == 0'
              message: >-
                No kubelet runs on the host of ${m}, so its pods were not restarted. Start it, then run
                `quorate run kubeadm-renew-certificates --cluster ${cluster.name} --reason '…'`.
          - name: renew
            when: '!has(steps.all_hosts.output)'
            host.certificates.renew: {member: "${m}"}
          - name: served
            when: '!has(steps.all_hosts.output)'
            wait:
              until: 'm in etcd.certificates.current'
              timeout: 2m
              poll: 2s
              message: "${m} does not serve its renewed certificate. Check which files its manifest names."
          # With `on_error: continue`, a failed `finally` parks the run. In a rollback, it would end the run instead.
          - name: pods
            on_error: continue
            foreach:
              in: 'steps.state.output.services'
              as: service
              do:
                - name: out
                  host.static_pod.move_out: {host: "${hosts.of_member(m)}", service: "${service}"}
                  finally: [{host.static_pod.move_in: {host: "${hosts.of_member(m)}", service: "${service}"}}]
                - name: in
                  host.static_pod.move_in: {host: "${hosts.of_member(m)}", service: "${service}"}
                - name: ready
                  host.service.await_ready: {host: "${hosts.of_member(m)}", service: "${service}"}
          - name: restarted
            expect:
              that: 'size(steps.pods.failed) == 0'
              message: >-
                The renewal stopped at the host of ${m}.
                ${steps.pods.failed.map(s, s + ": " + steps.pods.why[s]).join(" | ")}

    - name: own_certificate
      when: 'etcd.certificates.own_expired'
      record:
        note: >-
          quorate's own client certificate has expired, so it cannot query or repair etcd. Issue a new one from the etcd
          CA, and write it to the files in `etcd.tls`.

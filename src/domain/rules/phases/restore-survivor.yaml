title: Restore the survivor's snapshot
after: [fence-others]
before: [back-up-old-data]
needs_approval: true
steps:
    # Mask first, so that nothing starts it while its data is replaced.
    - name: hold
      host.service.mask: {member: "${chosen.member}"}
      undo: [{host.service.unmask: {member: "${chosen.member}"}}]
    - name: stop
      host.service.stop: {member: "${chosen.member}"}
      timeout: 90s
      undo:
        - host.service.unmask: {member: "${chosen.member}"}
        - host.service.start: {member: "${chosen.member}", ended_by: "${has(self.output.ended_by) ? self.output.ended_by : 'term'}"}
        - host.service.mask: {member: "${chosen.member}"}
          when: '!steps.hold.output.put'

    # A prepared restore postpones this copy until the cluster serves again.
    - name: copy
      when: '!has(steps.prepare.output) || !steps.prepare.output.started'
      etcd.data_copy: {member: "${chosen.member}", to: backup}
      timeout: 20m

    # Sets `restored.member_id`, `.cluster_id` and `.revision`.
    - name: restore
      etcd.restore:
        member: "${chosen.member}"
        snapshot: "${chosen.snapshot}"
        to: new
        bump: "${params.bump}"
        peers: "${chosen.peers[chosen.member]}"
        by: "${params.force ? 'force' : 'snapshot'}"
      timeout: 10m
      finally:
        - etcd.scratch_stop: {member: "${chosen.member}"}
          when: 'params.force'
      register: restored

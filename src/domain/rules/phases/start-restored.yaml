title: Start the restored member
after: [swap-data]
steps:
    # The point of no return: clients can write to the new cluster from here. The mask is removed only now, because a
    # reboot would start the member. If it comes up late, the finalizer unmasks it so that it can restart.
    # The engine checks the fences again before each retry.
    # If it comes up while the run is parked, it stays masked; with custom commands, also after `abandon`.
    # If an operator starts it first, the run parks, and the loss is recorded only when the run is abandoned.
    - name: start
      let:
        survivor: 'etcd.members[chosen.member]'
        runs_alone: 'has(etcd.verdict) && etcd.verdict == "single"'
        is_restored_cluster: 'has(etcd.id) && etcd.id == restored.cluster_id'
        is_restored_member: 'has(survivor.id) && survivor.id == restored.member_id'
      irreversible: true
      host.service.start: {member: "${chosen.member}", masked: unmask}
      timeout: 2m
      retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
      finally:
        - host.service.unmask: {member: "${chosen.member}", whose: ours}
          when: '!has(self.output) && runs_alone && is_restored_cluster && is_restored_member'

title: Promote the learner
after: [add-learner]
steps:
    # Restoring the manifest restarts a static pod. That is harmless for a learner, but would cost a two-voter cluster
    # its quorum.
    - name: own_manifest
      when: 'cluster.etcd.layout == "static_pods" || "repair_members" in cluster.etcd.capabilities'
      host.service.reset_args: {member: "${params.member}"}

    # etcd would also promote a learner that is down.
    - name: serves_again
      when: 'cluster.etcd.layout == "static_pods" || "repair_members" in cluster.etcd.capabilities'
      wait:
        until: 'etcd.members[params.member].serving'
        for: 1s
        timeout: 5m
        poll: 500ms
        message: "${params.member} did not serve again after its manifest was restored. Check its pod and its kubelet."
    - name: promote
      etcd.member_promote: {id: "${steps.add.output.id}"}
      retry: {attempts: 60, delay: 500ms, on: [not_in_sync, timeout, unavailable]}

    # If one of two voters exits now, the quorum is lost, and no other repair starts while this run lasts.
    - name: votes
      let:
        joiner: 'etcd.members[params.member]'
        source: 'etcd.members[params.source]'
        joiner_is_lost: 'has(joiner.permanence)'
        source_is_lost: 'has(source.permanence)'
        joiner_exited: 'joiner.closed && hosts[hosts.of_member(params.member)].reachable'
        joiner_votes: 'params.member in etcd.voters && joiner.alive'
      wait:
        until: >-
          size(etcd.killed) > 0 || joiner_is_lost || (source_is_lost && etcd.verdict == "lost") || joiner_exited
          || joiner_votes
        timeout: 60s
        poll: 250ms
        message: "${params.member} was promoted but is not a live voter. Check the log of ${params.member} and its connection to ${params.source}."
    - name: not_lost
      let:
        quorum_is_lost: 'has(etcd.verdict) && etcd.verdict == "lost"'
      expect:
        that: '!joiner_is_lost && !(source_is_lost && quorum_is_lost)'
        message: >-
          ${params.member} was promoted, but
          ${has(etcd.members[params.member].permanence) ? "is" : params.source + " is"} now permanently lost. Abandon
          this run, and the next run will start from the remaining voters.
    - name: ended
      when: 'etcd.members[params.member].closed'
      host.service.look: {member: "${params.member}"}

    # With two voters, each has every write. With more, one that was rolled back could elect one that lags.
    - name: company
      when: 'has(steps.ended.output) && !has(etcd.voters) && hosts[hosts.of_member(params.source)].reachable'
      host.service.look: {member: "${params.source}"}
    - name: outvotes_nobody
      let:
        source_lists_only_both: 'has(steps.company.output.lists) && size(steps.company.output.lists) <= 2'
      when: 'has(steps.ended.output) && !steps.ended.output.running'
      expect:
        that: 'has(etcd.voters) || (steps.promote.output.voters == 2 && source_lists_only_both)'
        message: >-
          ${params.member} exited after its promotion, and the other voters have no quorum without it. Starting it now
          could outvote the only member that has a write. Start the other voters first, but none that lost its data, was
          removed or ran with --force-new-cluster. Start ${params.member} once they have a leader, or immediately if
          ${params.source} is the only other voter, then resume the run.

    # Start the member on the WAL that it was promoted with, unless an operator wants it off. `beside` refuses a
    # member that has since run with --force-new-cluster, which would make the source exit.
    - name: start_voter
      let:
        service: 'steps.ended.output'
        has_exited: 'has(steps.ended.output) && !service.running'
        has_own_data: '!has(service.repointed) && has(service.owner) && service.owner == steps.add.output.id'
        is_masked: 'has(service.masked) && service.masked'
        may_be_voter: '!has(etcd.voters) || params.member in etcd.voters'
      when: 'has_exited && has_own_data && !is_masked && may_be_voter'
      host.service.start:
        member: "${params.member}"
        disabled: refuse
        beside: ["${etcd.members[params.source].id}"]
      timeout: 2m
      retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
      on_error: continue
    - name: runs_again
      expect:
        that: '!has(service) || service.running || has(steps.start_voter.output) || !joiner.closed'
        message: >-
          ${params.member} exited after its promotion. It failed to restart, or was not restarted because it was masked,
          disabled, removed, given --force-new-cluster or another data directory, or its data changed. Start it only if
          it has the data that it was promoted with, was not removed or given --force-new-cluster, and is not off on
          purpose. Otherwise abandon this run and attest the member as lost:
          `quorate attest ${cluster.name} ${params.member} --gone --reason '…'`.
    - name: killed_at_promotion
      on_error: continue
      foreach:
        in: 'etcd.killed'
        as: killed_member
        do:
          - name: start_at_promotion
            host.service.start: {member: "${killed_member}", disabled: refuse}
            timeout: 2m
            retry: {attempts: 5, delay: 2s, factor: 2, on: [tool, timeout, unavailable]}
    - name: settled
      wait:
        until: 'params.member in etcd.voters && etcd.members[params.member].alive'
        timeout: 60s
        poll: 500ms
        message: "${params.member} was promoted but is not a live voter. Check the log of ${params.member} and its connection to ${params.source}."

title: Inspect the members
steps:
    - name: evidence
      etcd.assess: {}

    # Keep a second quorate from repairing the same cluster. A parked run keeps its claim.
    - name: claim
      etcd.claim: {}
      finally: [{etcd.unclaim: {}}]

    # A survivor that was restarted without a quorum must be stopped to be copied. Stop the members without data first.
    # One probe may miss such a survivor, or find it between two starts.
    - name: blank
      let:
        member[m]: 'etcd.members[m]'
        # `quiet` is true if the member answers no request, and is absent if that is not known.
        may_be_restarting[m]: '!has(member[m].permanence) && (!has(member[m].started) || member[m].started)'
        runs_silently[m]: 'member[m].quiet && m in etcd.alive'
        some_voter_is_unclear: 'etcd.voters.exists(m, !has(member[m].quiet) ? may_be_restarting[m] : runs_silently[m])'
        no_voter_answers: 'etcd.voters.all(m, !has(etcd.members[m].quiet) || etcd.members[m].quiet)'
      when: 'some_voter_is_unclear || (no_voter_answers && size(etcd.with_data) > 0)'
      call: {playbook: etcd-stop-blank-members}

    # Read the service of each member that seems to have no data of this cluster.
    - name: unread
      let:
        is_reachable[m]: 'member[m].host != "" && hosts[member[m].host].reachable'
        is_voter_with_data[m]: 'm in etcd.voters && has(member[m].data) && member[m].data == "present"'
      on_error: continue
      foreach:
        in: 'etcd.members.filter(m, is_reachable[m] && !is_voter_with_data[m])'
        as: m
        mode: {parallel: 9}
        do:
          - name: lies
            host.service.look: {member: "${m}"}
    - name: accounted
      require: data-accounted-for
    - name: strangers
      let:
        services: 'steps.unread.output'
      foreach:
        in: >-
          etcd.voters.filter(m, has(services[m].lies.keys_of) && has(etcd.id) && services[m].lies.keys_of != etcd.id)
        as: m
        do:
          - name: other_keys
            record:
              note: >-
                ${m} held keys of another cluster (${steps.unread.output[m].lies.keys_of}). Fencing moves that data
                aside. It is not compared or included in the loss record, so find out who owns it.

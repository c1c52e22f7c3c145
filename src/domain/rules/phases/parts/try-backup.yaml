    # Before a running cluster is stopped or a foreign file is trusted, start etcd on a copy and log in to it.
    - name: trial
      let:
        is_serving: 'chosen.member in etcd.following'
      when: 'run.rolls_back || size(steps.from_file.output) > 0'
      etcd.try_backup:
        member: "${chosen.member}"
        against: '${!run.rolls_back ? "" : is_serving ? chosen.member : etcd.following[0]}'

    # The leader usually has the most complete data, which a roll-back keeps.
    - name: space_to_keep
      foreach:
        in: 'run.rolls_back ? etcd.leaders : []'
        as: m
        do:
          - name: leader_space
            require: {check: enough-space, member: "${m}"}

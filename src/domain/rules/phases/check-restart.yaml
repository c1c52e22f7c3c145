title: Check that the member can be restarted
before: [restart-member]
steps:
    - name: state
      host.service.look: {member: "${params.member}"}
    - name: own_machine
      let:
        service: 'steps.state.output'
        target: 'etcd.members[params.member]'
      expect:
        that: '!has(service.owner) || !has(target.id) || service.owner == target.id'
        message: >-
          The etcd process on the host of ${params.member} is another member (${steps.state.output.owner}). Nothing was
          stopped. Check the host's `address` in the inventory.
    - name: running
      expect:
        that: 'steps.state.output.running'
        message: "${params.member} is no longer running, so there is nothing to restart. Check whether someone is working on it."
    - name: own_data
      require: {check: own-data, member: "${params.member}"}
    - name: can_start
      require: {check: restartable, member: "${params.member}"}

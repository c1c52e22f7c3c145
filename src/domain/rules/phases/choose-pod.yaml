title: Choose the best survivor
after: [snapshot-pods]
steps:
    - name: choose
      etcd.choose_survivor: {among: "${steps.save.output}", unread: "${steps.save.why}"}
      register: chosen
    - name: may_force
      when: 'params.force'
      etcd.may_force: {member: "${chosen.member}"}
    - name: apart
      when: 'params.force'
      require: force-is-safe
    - name: set
      statefulset.look: {around: "${chosen.member}"}
      register: set

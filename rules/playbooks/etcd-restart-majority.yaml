# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts hung members when too few others are left for a quorum. Their data is not touched. A member is left alone if
# it is waiting for its disk, or if its files were deleted, because its process then holds the only copy.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restart-majority
  description: Restart the hung etcd members that keep the cluster from having a quorum.
spec:
  destroys: nothing
  timeout: 30m
  steps:
    - name: check
      title: Check that the hung members can be restarted
      on_error: continue
      foreach:
        in: 'etcd.hung'
        as: m
        mode: {parallel: 9}
        do:
          - name: unit
            host.service.look: {member: "${m}"}
          # Also keep an earlier run's mask: a rebuild may have left the member out on purpose.
          - name: not_masked
            expect:
              that: '!has(steps.unit.output.masked) || !steps.unit.output.masked'
              message: "${m} is masked, so it could not be started again. Find out why."
          - name: own_data
            require: {check: own-data, member: "${m}"}
          - name: can_start
            require: {check: restartable, member: "${m}"}
    - name: enough
      title: Check that the restarts can restore the quorum
      expect:
        that: 'size(steps.check.output) > 0 && size(etcd.alive) - size(steps.check.failed) >= quorum(size(etcd.voters))'
        message: >-
          No member was restarted, because too few hang and can be restarted for a quorum.
          ${steps.check.failed.map(m, steps.check.why[m]).join(" | ")}

    - name: ask
      approve: {show: [evidence, commands]}

    - use: restart-hung-members
  verify:
    that: 'etcd.has_quorum'
    message: >-
      The cluster has no quorum after the restart of ${steps.restart.output.map(m, m).join(", ")}. Run
      `quorate clusters ${cluster.name}` to see every member.

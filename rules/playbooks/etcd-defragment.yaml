# yaml-language-server: $schema=../schemas/playbook.schema.json
# Returns the free pages of each member's database to the file system. No key or history is lost and nothing is
# restarted. A member does not answer while it is defragmented. To schedule it, add `schedule: {etcd-defragment: 7d}` to
# the cluster.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-defragment
  description: Defragment the etcd members one at a time, the leader last.
spec:
  destroys: nothing
  params:
    skip_small: {type: bool, default: true, description: "Skip members with little to gain."}
  timeout: 2h
  steps:
    # Request approval, showing what there is to gain.
    - use: report-sizes
    - name: ask
      approve: {show: [evidence, commands]}

    # Require every voter to follow the leader.
    - use: check-defragmentation

    # Defragment the followers, move the leadership, then defragment the old leader.
    - use: defragment-members
  verify:
    that: 'size(etcd.not_following) == 0'
    message: "A voter no longer follows the leader. Run `quorate clusters ${cluster.name}` to see why."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Returns a running cluster to a backup, and keeps the state that it replaces as another backup.
#
#   quorate run etcd-roll-back --cluster NAME --reason '…' [--set backup=RUN | --set file=PATH]
#
# It needs a quorum, and always an approver. A voter on an unreachable host must be attested. To undo a roll-back, run
# another with `--set backup=` and the ID of the first.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-roll-back
  description: Stop every etcd member, and start the cluster again from a backup.
spec:
  destroys: data
  params:
    backup: {type: string, default: "", description: "The run of etcd-backup that took it; by default the newest."}
    file: {type: string, default: "", description: "A snapshot file on the quorate server, instead of a backup."}
    bump: {type: int, default: 1000000000, min: 1000000,
      description: "Added to the revision, so that no client cache is ahead."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 1h
  let:
    all_rejoined: 'size(steps.rejoin.failed) == 0 && size(etcd.voters) == size(steps.rejoin.output) + 1'
  steps:
    # Find the backups in the bucket and on every reachable host, choose the newest, and try it. Sets `chosen`.
    - use: find-backup
    - use: choose-backup

    # Request approval. The request shows the backup's age, the changes to the keys and the expected loss.
    - name: ask
      approve: {show: [evidence, loss, commands]}

    # Mask and stop every member, keep the most complete one's data as a backup, and move all data aside.
    - use: stop-cluster

    # Restore the backup on one member. Sets `restored`.
    - use: restore-backup
    - use: swap-data

    # POINT OF NO RETURN. An earlier failure brings the old cluster back. A later one parks the run.
    - use: start-restored
    - use: confirm-restored

    # Add the other members one at a time, then compare all members and test a write.
    - use: rejoin-members
    - use: verify-cluster
  verify:
    that: 'all_rejoined && etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
    message: "Not every reachable member is a healthy voter. Fix the cause, then resume the run."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restores etcd from a backup when no member has usable data. Everything written since the backup is lost.
#
#   quorate run etcd-restore-backup --cluster NAME --reason '…' [--set backup=RUN | --set file=PATH]
#
# It is refused while a voter is alive or may come back. To give up a member that has data, stop it and run
# `quorate attest --despite-data`. That data is moved aside, not deleted. If quorate is killed while it restores onto
# such a member, the run is rolled back, and you must start it again.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-restore-backup
  description: Restore etcd from a backup.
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
    # Find the backups in the bucket and on every reachable host, and choose the newest. Sets `chosen`.
    - use: find-backup
    - use: choose-backup

    # Request approval. The request shows the backup's age and the expected loss.
    - name: ask
      approve: {show: [evidence, loss, commands]}

    # Mask and stop every member, move its data aside, and restore the backup on one. Sets `restored`.
    - use: fence-all
    - use: restore-backup
    - use: swap-data

    # POINT OF NO RETURN. An earlier failure is rolled back. A later one parks the run.
    - use: start-restored
    - use: confirm-restored

    # Add the other members one at a time, then compare all members and test a write.
    - use: rejoin-members
    - use: verify-cluster
  verify:
    that: 'all_rejoined && etcd.verdict in ["healthy", "single"] && etcd.has_quorum'
    message: "Not every reachable member is a healthy voter. Fix the cause, then resume the run."

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Returns a running etcd StatefulSet to a backup, and keeps the state that it replaces as another backup. For a
# StatefulSet, this command selects this playbook:
#
#   quorate run etcd-roll-back --cluster NAME --reason '…' [--set backup=RUN | --set file=PATH]
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-roll-back-statefulset
  description: Stop every etcd pod, and start the StatefulSet again from a backup.
spec:
  destroys: data
  params:
    backup: {type: string, default: "", description: "The run of etcd-backup that took it; by default the newest."}
    file: {type: string, default: "", description: "A snapshot file on the quorate server, instead of a backup."}
    bump: {type: int, default: 1000000000, min: 1000000,
      description: "Added to the revision, so that no client cache is ahead."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 2h
  steps:
    # Find the backups in the bucket and on the volumes, choose the newest, and try it. Sets `chosen` and `set`.
    - use: find-pod-backup

    # Request approval. The request shows the backup's age, the changes to the keys and the expected loss.
    - name: ask
      approve: {show: [evidence, loss, commands]}

    # Pause GitOps, scale the StatefulSet to zero, and keep the most complete pod's data as a backup.
    - use: stop-pods

    # Restore the backup on one volume. Sets `restored`.
    - use: restore-pod-backup

    # POINT OF NO RETURN. An earlier failure brings the old cluster back. A later one parks the run.
    - use: start-restored-pod
    - use: confirm-restored

    # Grow the StatefulSet one learner at a time, then compare all members and test a write.
    - use: rejoin-pods
    - use: verify-cluster
  verify:
    that: 'etcd.verdict in ["healthy", "single"] && etcd.has_quorum && size(etcd.voters) == size(set.outward) + 1'
    message: "Not every pod is a healthy voter. Run `quorate clusters ${cluster.name}` to see every member."

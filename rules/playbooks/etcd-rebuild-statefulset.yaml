# yaml-language-server: $schema=../schemas/playbook.schema.json
# Rebuilds an etcd StatefulSet after a majority of its voters is permanently lost. The survivor keeps its ordinal and
# its volume. No PersistentVolumeClaim is deleted: old data is moved to .quorate/<run>/old on its volume.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-rebuild-statefulset
  description: Rebuild the etcd StatefulSet from the best surviving member.
spec:
  destroys: data
  params:
    bump: {type: int, default: 1000000000, min: 1000000,
      description: "Added to the revision, so that no client cache is ahead."}
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
    force: {type: bool, default: false,
      description: "Keep the old cluster ID; the flag is never put in the pod template."}
  timeout: 2h
  steps:
    # Check that the StatefulSet can be repaired, and attach a helper pod to each volume.
    - use: inspect-pods

    # Snapshot every survivor, and choose the most complete one. Sets `chosen` and `set`.
    - use: snapshot-pods
    - use: choose-pod

    # Request approval. The request shows the survivor and the expected loss.
    - name: ask
      approve: {show: [evidence, loss, commands]}

    # Pause GitOps, and shrink the StatefulSet from both ends to the survivor.
    - use: fence-pods

    # Stop the survivor, restore its snapshot beside its data, then swap the two. Sets `restored`.
    - use: restore-pod

    # POINT OF NO RETURN. An earlier failure is rolled back. A later one parks the run.
    - use: start-restored-pod
    - use: confirm-restored

    # Grow the StatefulSet one learner at a time, then compare all members and test a write.
    - use: rejoin-pods
    - use: verify-cluster
  verify:
    that: 'etcd.verdict == "healthy" && size(etcd.voters) == size(set.outward) + 1'
    message: "Not every pod is a healthy voter. Run `quorate clusters ${cluster.name}` to see every member."

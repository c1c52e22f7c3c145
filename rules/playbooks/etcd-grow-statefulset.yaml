# yaml-language-server: $schema=../schemas/playbook.schema.json
# Finishes a StatefulSet rebuild that was abandoned after its cluster had started. No voter is touched.
#
#   quorate run etcd-grow-statefulset --cluster NAME --reason '…'
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-grow-statefulset
  description: Add the missing pods to a partly rebuilt etcd StatefulSet.
spec:
  destroys: nothing
  params:
    max_lag: {type: int, default: 100, min: 0,
      description: "How many revisions a learner may lag by when it is promoted."}
  timeout: 2h
  steps:
    # Check that the cluster has a leader, and that an earlier run left the StatefulSet held.
    - use: check-held-set

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # POINT OF NO RETURN. Add the missing pods one at a time, then release the StatefulSet to its owner and GitOps.
    # Data on their volumes is moved to .quorate/<run>/failed.
    - use: grow-set
  verify:
    that: 'etcd.verdict == "healthy" && size(etcd.voters) == size(set.outward) + 1 && steps.compare.output.equal'
    message: "Not every pod is a healthy voter with the same data. Run `quorate clusters ${cluster.name}` to see every member."

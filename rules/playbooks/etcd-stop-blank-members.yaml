# yaml-language-server: $schema=../schemas/playbook.schema.json
# Stops the members that have no data and keep restarting. They exit only because a survivor answers for the cluster, so
# two of them would form an empty cluster while that survivor is stopped. A rebuild calls this playbook before it stops
# a survivor, and unmasks the members afterwards.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-stop-blank-members
  description: Stop the voters that have no data and keep restarting.
spec:
  helper: true
  destroys: nothing
  timeout: 10m
  steps:
    # Mask and stop each such member, then confirm that none is left.
    - use: stop-blank-members

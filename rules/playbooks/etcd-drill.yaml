# yaml-language-server: $schema=../schemas/playbook.schema.json
# Rehearses a rebuild on a healthy cluster. To schedule it, add `schedule: {etcd-drill: 7d}` to the cluster. No member is
# stopped, so a real rebuild also takes the time of the service commands. `quorate_schedule_failed` names a failed step.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-drill
  description: Rehearse a rebuild on copies of the data and measure its duration.
spec:
  destroys: nothing
  timeout: 2h
  steps:
    # Check every voter's host for what a rebuild would need.
    - use: check-rebuild-readiness

    # Restore a follower's snapshot on its host, join throwaway learners to it, and compare them.
    # That host needs the disk space and memory for a whole cluster.
    - use: rehearse-rebuild

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Diagnoses members that are running but have no leader. It changes nothing, so it needs no approval. Each host checks
# name resolution, the other peer ports, certificates, its disk and its clock. `quorate why` shows the likeliest cause.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-leaderless
  description: Diagnose why etcd has no leader.
spec:
  destroys: nothing
  timeout: 5m
  steps:
    - name: look
      title: Diagnose the election
      etcd.diagnose: {}
    - name: told
      title: Report the cause
      record: {note: "${steps.look.output.page}"}

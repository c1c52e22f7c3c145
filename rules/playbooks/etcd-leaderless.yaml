# yaml-language-server: $schema=../schemas/playbook.schema.json
# Members run and have no leader, or lose it again and again. Their data is there, so nothing is forced or restarted:
# what keeps them apart is found out, and told to whoever can mend it.
#
#   each host tries the others - told
#
# From each member's host: names, the ways to the others' peer ports, the certificates on both sides, the disk, the clock.
# Nothing is changed, so nobody is asked. `quorate why` shows what was found, the likeliest cause first.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-leaderless
  description: Find out why etcd members that run have no leader.
spec:
  destroys: nothing
  timeout: 5m
  steps:
    - name: look
      etcd.diagnose: {}
    - name: told
      record: {note: "${steps.look.output.page}"}

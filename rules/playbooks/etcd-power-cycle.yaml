# yaml-language-server: $schema=../schemas/playbook.schema.json
# Switches hung hosts off and on, one at a time, until etcd has a quorum again. Their members keep their data.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-power-cycle
  description: Power cycle the etcd hosts that are on but do not answer.
spec:
  destroys: nothing
  params:
    members: {type: list, default: [],
      description: "The members whose hosts to cycle; by default, as many as a quorum needs."}
  timeout: 1h
  steps:
    # Check that each controller belongs to its host.
    - use: check-power-cycle

    # Request approval. Without a quorum it is always needed, because the hosts may only be cut off from quorate.
    - name: ask
      approve: {show: [evidence, commands]}

    # Power off, read back, power on, and wait for the member.
    - use: power-cycle-members
  verify:
    that: 'etcd.has_quorum && steps.silent.output.all(m, size(params.members) == 0 || m in etcd.following)'
    message: "The members have not come back. Check the consoles of their hosts."

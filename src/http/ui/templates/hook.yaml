# A hook adds steps to a playbook without copying it.
apiVersion: quorate/v1
kind: Hook
metadata:
  name: my-hook
  description: Announce the restart of an etcd member.
spec:
  playbook: etcd-restart-member # omit this to extend every playbook that has the phase
  before: restart-member # a phase; `after` works too
  steps:
    - name: announce
      notify: {text: "Restarting an etcd member of ${cluster.name}."}

# An override changes a response without copying it. Settings that it omits keep their values.
apiVersion: quorate/v1
kind: Override
metadata:
  name: my-override
  description: Wait longer before repairing an etcd member.
spec:
  response: etcd-member-down
  clusters: [my-cluster] # omit this to apply it to all clusters
  grace: {for: 10m}
  guards: {cooldown: 15m}
  mode: propose # always request approval

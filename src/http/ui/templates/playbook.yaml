apiVersion: quorate/v1
kind: Playbook
metadata:
  name: my-playbook
  description: Wait until etcd is healthy.
spec:
  destroys: nothing
  steps:
    - name: healthy
      wait: {until: 'etcd.verdict == "healthy"', timeout: 1m}

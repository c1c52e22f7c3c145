# yaml-language-server: $schema=../schemas/playbook.schema.json
# Renews kubeadm's certificates on the hosts of the etcd voters. No CA is changed. etcd rereads its files for each
# connection, so no member is restarted. A run that fails leaves the hosts that it has renewed as they are.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: kubeadm-renew-certificates
  description: Renew kubeadm's certificates and restart the control plane pods that use them.
spec:
  destroys: nothing
  timeout: 2h
  steps:
    # Read the certificates on every host. Fail if a CA has expired or is external.
    - use: check-certificates

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Renew and restart one host at a time. If a certificate has expired, first renew the files on all hosts.
    - use: renew-certificates
  verify:
    that: 'size(etcd.certificates.due) == 0 && (etcd.certificates.own_expired || etcd.has_quorum)'
    message: "The files were renewed, but a member does not serve its new certificate, or etcd has no quorum. Run `quorate clusters ${cluster.name}`."

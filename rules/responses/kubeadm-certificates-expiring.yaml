# yaml-language-server: $schema=../schemas/response.schema.json
# kubeadm issues all certificates of a host together, for one year, so those that etcd serves stand for the others. They
# are read from the TLS handshake, which needs neither a quorum nor a valid client certificate.
apiVersion: quorate/v1
kind: Response
metadata:
  name: kubeadm-certificates-expiring
  description: kubeadm's certificates expire within 30 days, or have expired.
spec:
  about: etcd
  impact: upkeep
  subject: [cluster]
  signals:
    due: '{alertname="etcdCertificateRenewalDue"}'
  when: 'signals.due.firing > 0 && cluster.etcd.layout == "static_pods"'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 1m, samples: 4, max_gap: 30s}
  confirm: 'cluster.etcd.layout == "static_pods" && has(etcd.certificates) && size(etcd.certificates.due) > 0'

  guards:
    cooldown: 15m
    backoff: {initial: 5m, factor: 2, max: 4h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}

  ladder:
    # While the certificates are valid, there is time to repair a failed member first.
    - playbook: kubeadm-renew-certificates
      mode: propose
      when: 'etcd.certificates.expired || (etcd.has_quorum && size(etcd.not_following) == 0)'
  approval: {role: operator, timeout: 8h}

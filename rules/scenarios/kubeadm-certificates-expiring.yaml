# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-acts
  description: Expiring certificates are renewed one host at a time, after an approval even in auto mode.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}, nodes: [n1, n2, n3], control_planes: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 2m, approve: true}
  expect:
    - {at: 1m55s, run: awaiting_approval, playbook: kubeadm-renew-certificates, state: {size(etcd.certificates.due): 3}}
    - by: 5m
      run: succeeded
      steps: [files, may_renew, ask, healthy, state, kubelet, renew, served, out, in, ready, restarted]
    - {at: 5m, state: {size(etcd.certificates.due): 0, api.verdict: up}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-after-expiry
  description: All certificates have expired, including quorate's own, so there is no verdict on etcd.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}, nodes: [n1, n2, n3], control_planes: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {certificates: {m1: expired, m2: expired, m3: expired}}}
    - {at: 0s, state: {own_certificate_expired: true}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 2m, approve: true}
  expect:
    - {at: 1m55s, run: awaiting_approval, state: {etcd.verdict: unknown}}
    - {by: 5m, run: succeeded, steps: [renew_expired, majority, out, in, ready, own_certificate]}
    - {at: 5m, state: {size(etcd.certificates.due): 0}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-waits
  description: An alert that the served certificates do not confirm starts no repair.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {certificates: {m1: valid, m2: valid, m3: valid}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
  expect:
    - {at: 30s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-other-layout
  description: Members that are not static pods open no incident.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
  expect:
    - {at: 5m, incidents: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-degraded
  description: Valid certificates are not renewed while a member is down.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 5m, state: {etcd.members: {m3: up}}}
  expect:
    - {at: 4m, decision: skip, reason: no_playbook, runs: 0}
    - {from: 5m, by: 7m, run: awaiting_approval}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-member-fails
  description: A member that fails during the renewal stops it before the next host.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 2m, approve: true}
    - {at: 2m9s, state: {etcd.members: {m3: stopped}}}
  expect:
    - {by: 5m, run: failed}
    - {at: 5m, state: {etcd.has_quorum: true, size(etcd.certificates.due): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-parks
  description: A manifest that cannot be moved back parks the run. quorate tries again before it ends the run.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}, nodes: [n1, n2, n3], control_planes: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 0s, fail: {action: host.static_pod.move_in, error: denied, times: 2}}
    - {at: 2m, approve: true}
  expect:
    - {at: 2m25s, run: parked, state: {api.verdict: degraded}}
    - {at: 5m, run: failed, state: {api.verdict: up, size(etcd.certificates.due): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-stops
  description: A pod that does not become ready stops the renewal before the next host.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}, nodes: [n1, n2, n3], control_planes: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 0s, fail: {action: host.service.await_ready, error: timeout, times: 1}}
    - {at: 2m, approve: true}
  expect:
    - {at: 5m, run: failed, state: {size(etcd.certificates.due): 2}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-cooldown
  description: Certificates that are due again soon after a renewal wait for the cooldown.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 2m, approve: true}
    - {at: 3m, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
  expect:
    - {by: 2m59s, run: succeeded}
    - {from: 3m, by: 10m, decision: wait, reason: cooldown, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubeadm-certificates-expiring-gives-up
  description: A refusal, as of an external CA, is retried with backoff and then escalated.
spec:
  response: kubeadm-certificates-expiring
  cluster: {mode: auto, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {certificates: {m1: expiring, m2: expiring, m3: expiring}}}
    - {at: 0s, alert: {labels: {alertname: etcdCertificateRenewalDue}}}
    - {at: 0s, fail: {action: host.certificates.inspect, error: refused_by_guard}}
  expect:
    - {by: 15m, decision: wait, reason: backoff}
    - {by: 1h, decision: escalate, reason: attempts}

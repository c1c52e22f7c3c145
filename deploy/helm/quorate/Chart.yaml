apiVersion: v2
name: quorate
description: Confirms etcd and Kubernetes node alerts with probes, and repairs the faults with playbooks.
type: application
version: 0.5.0
appVersion: 0.5.0
keywords: [etcd, alertmanager, remediation]

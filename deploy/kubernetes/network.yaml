# Who reaches quorate, and whom it reaches. The numbers are the usual ports; yours may differ.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: quorate}
  policyTypes: [Ingress, Egress]
  ingress:
    # Prometheus and Alertmanager. People use `kubectl port-forward`, which comes from the node.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{port: http}]
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53}
    - ports:
        - {port: 22}                       # hosts
        - {port: 2379, endPort: 2381}      # etcd's clients, peers and metrics
        - {port: 6443}                     # API servers
        - {port: 9090}                     # Prometheus
        - {port: 9093}                     # Alertmanager
        # - {port: 443}                    # Slack and PagerDuty, where `notify` names them

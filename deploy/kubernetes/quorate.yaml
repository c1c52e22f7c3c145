# yaml-language-server: $schema=../../rules/schemas/config.schema.json
# quorate's configuration in a pod; put your clusters here. Whatever is secret comes from the Secret `quorate`.
listen: '[::]:9912'
store: {embedded: {path: /var/lib/quorate}}
rules: [/usr/share/quorate/rules]
webhook: {auth: {bearer_file: /etc/quorate/secret/webhook-token}}
api:
  tokens:
    - {name: oncall, role: approver, file: /etc/quorate/secret/oncall-token}
clusters:
  - name: prod
    match: '{cluster="prod"}'      # which alerts are about it
    triggers: [alerts, probes]     # probes open incidents even if monitoring is down
    mode: observe                  # tells what it would do; then `propose` asks a person, and `auto` repairs
    prometheus: {url: http://prometheus-operated.monitoring:9090}
    alertmanager: {url: http://alertmanager-operated.monitoring:9093}
    kubernetes: {kubeconfig: /etc/quorate/secret/prod-kubeconfig}
    ssh: {user: quorate, key_file: /etc/quorate/secret/id_ed25519, known_hosts_file: /etc/quorate/secret/known_hosts}
    hosts:
      h1: {address: 10.0.0.1, transport: ssh, become: [sudo, -n], control_plane: true}
      h2: {address: 10.0.0.2, transport: ssh, become: [sudo, -n], control_plane: true}
      h3: {address: 10.0.0.3, transport: ssh, become: [sudo, -n], control_plane: true}
    etcd:
      layout: hosts
      members:
        - {name: m1, client: https://10.0.0.1:2379, peer: https://10.0.0.1:2380, metrics: http://10.0.0.1:2381, host: h1}
        - {name: m2, client: https://10.0.0.2:2379, peer: https://10.0.0.2:2380, metrics: http://10.0.0.2:2381, host: h2}
        - {name: m3, client: https://10.0.0.3:2379, peer: https://10.0.0.3:2380, metrics: http://10.0.0.3:2381, host: h3}
      tls:
        ca_file: /etc/quorate/secret/etcd-ca.crt
        cert_file: /etc/quorate/secret/etcd-client.crt
        key_file: /etc/quorate/secret/etcd-client.key
      service: {systemd: etcd.service}
      data_dir: /var/lib/etcd
      backups: {dir: /var/backups/etcd, min_free: 2x}

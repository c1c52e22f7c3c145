# yaml-language-server: $schema=../../rules/schemas/config.schema.json
# Three etcd hosts, managed by systemd and reached over SSH. Copy this to /etc/quorate/quorate.yaml and set your names,
# addresses and files. `quorate check` validates it, and `quorate doctor` checks the prerequisites for a repair.
listen: 127.0.0.1:9912
store: {embedded: {path: /var/lib/quorate}}
clusters:
  - name: prod
    match: '{cluster="prod"}'      # selects this cluster's alerts
    triggers: [alerts, probes]     # probes open incidents even if monitoring is down
    mode: observe                  # only reports decisions; `propose` requests approval, and `auto` repairs
    prometheus: {url: http://10.0.1.1:9090}
    alertmanager: {url: http://10.0.1.1:9093}
    ssh: {user: quorate, key_file: id_ed25519, known_hosts_file: known_hosts}
    hosts:
      h1: {address: 10.0.0.1, transport: ssh, become: [sudo, -n]}
      h2: {address: 10.0.0.2, transport: ssh, become: [sudo, -n]}
      h3: {address: 10.0.0.3, transport: ssh, become: [sudo, -n]}
    etcd:
      layout: hosts
      members:
        - {name: m1, client: https://10.0.0.1:2379, peer: https://10.0.0.1:2380, metrics: http://10.0.0.1:2381, host: h1}
        - {name: m2, client: https://10.0.0.2:2379, peer: https://10.0.0.2:2380, metrics: http://10.0.0.2:2381, host: h2}
        - {name: m3, client: https://10.0.0.3:2379, peer: https://10.0.0.3:2380, metrics: http://10.0.0.3:2381, host: h3}
      tls: {ca_file: ca.crt, cert_file: client.crt, key_file: client.key}
      service: {systemd: etcd.service}
      data_dir: /var/lib/etcd
      backups: {dir: /var/backups/etcd, min_free: 2x}

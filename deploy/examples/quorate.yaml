# yaml-language-server: $schema=../../rules/schemas/config.schema.json
# Three hosts with an etcd that systemd manages, reached over ssh. Put it at /etc/quorate/quorate.yaml, with the names,
# addresses and files of yours; `quorate check` finds what is wrong with it, `quorate doctor` what a repair would lack.
listen: 127.0.0.1:9912
store: {embedded: {path: /var/lib/quorate}}
clusters:
  - name: prod
    match: '{cluster="prod"}'      # which alerts are about it
    mode: observe                  # tells what it would do; then `propose` asks a person, and `auto` repairs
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

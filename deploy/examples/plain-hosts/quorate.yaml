# Two web servers under systemd, without etcd or Kubernetes. docs/extend/own-alerts.md describes the setup.
listen: 127.0.0.1:9912
store: {embedded: {path: /var/lib/quorate}}
rules: [rules]                     # only the responses and playbooks in this folder
notify:
  group_by: outage                 # one page for each outage
  alertmanager: true               # approval requests and failures
  webhook: {url_file: chat.url}    # the same, and the output of diagnostics
clusters:
  - name: web
    match: '{cluster="web"}'
    mode: propose                  # requests approval; `auto` repairs without it
    prometheus: {url: http://127.0.0.1:9090}
    alertmanager: {url: http://127.0.0.1:9093}
    ssh: {user: quorate, key_file: id_ed25519, known_hosts_file: known_hosts}
    hosts:                         # `services` lists the units that a playbook may restart
      web1: {address: 192.0.2.7, transport: ssh, become: [sudo, -n], services: {nginx: nginx.service}}
      web2: {address: 192.0.2.8, transport: ssh, become: [sudo, -n], services: {nginx: nginx.service}}

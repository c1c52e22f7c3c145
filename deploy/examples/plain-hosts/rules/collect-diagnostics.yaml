# Attaches a host's disk usage to the incident and posts it to the chat. It changes nothing and pages nobody.
apiVersion: quorate/v1
kind: Response
metadata: {name: disk-filling, description: A host's file system is filling up.}
spec:
  about: host
  subject: [cluster, instance]
  signals:
    disk: '{alertname="NodeFilesystemSpaceFillingUp"}'
  when: 'signals.disk.firing > 0'
  confirm: 'true'
  grace: {for: 1m}
  ladder:
    - {playbook: disk-usage, diagnostic: true, with: {host: "${host}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: disk-usage, description: Report a host's disk usage.}
spec:
  destroys: nothing
  timeout: 2m
  params:
    host: {type: host, required: true}
  steps:
    - name: df
      host.run: {host: "${params.host}", argv: [/bin/df, -h, --local], changes: nothing}
    - name: logs
      host.run: {host: "${params.host}", argv: [/usr/bin/du, -xh, --max-depth=1, /var/log], changes: nothing}
      on_error: continue # du fails if a file is deleted while it runs
    - name: report
      notify: {channel: webhook, text: "Disk usage of ${params.host}:\n${steps.df.output.stdout}"}

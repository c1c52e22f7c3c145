# Deletes old compressed logs when a host's root file system is almost full. Needs node_exporter.
apiVersion: quorate/v1
kind: Response
metadata: {name: disk-full, description: A host's root file system is almost full.}
spec:
  about: host
  subject: [cluster, instance]
  signals:
    disk: '{alertname="NodeFilesystemAlmostOutOfSpace", mountpoint="/"}'
  when: 'signals.disk.firing > 0'
  queries:
    free_percent: >-
      100 * node_filesystem_avail_bytes{instance="${subject.instance}", mountpoint="/"}
      / node_filesystem_size_bytes
  confirm: 'queries.free_percent < 5.0'
  grace: {for: 2m, samples: 4, max_gap: 40s}
  concurrency: 5 # hosts at once; without this key, one at a time
  ladder:
    - {playbook: delete-old-logs, with: {host: "${host}"}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: delete-old-logs, description: Delete compressed logs that are more than a week old.}
spec:
  destroys: nothing # no etcd member or etcd data
  params:
    host: {type: host, required: true}
  steps:
    - name: delete
      host.run:
        host: "${params.host}"
        argv: [/usr/bin/find, /var/log, -xdev, -type, f, -name, "*.gz", -mtime, "+7", -print, -delete]
        changes: data

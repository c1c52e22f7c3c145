# yaml-language-server: $schema=../schemas/playbook.schema.json
# Saves a survivor's data as a backup when a cluster with only `etcd.endpoints` has lost quorum. It changes nothing in the
# cluster. The run always ends as failed, because the cluster is still down and an operator must recover it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-save-survivor
  description: Save a snapshot of a surviving etcd member for a manual recovery.
spec:
  destroys: nothing
  params: {member: {type: member, required: true}}
  timeout: 2h
  steps:
    - name: save
      etcd.save_backup: {member: "${params.member}"}
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
    - name: s3_upload
      when: 'has(cluster.etcd.bucket)'
      on_error: continue
      etcd.upload_backup: {member: "${params.member}"}
      retry: {attempts: 2, delay: 1s, on: [unavailable]}
    - name: not_repaired
      expect:
        that: 'false'
        message: >-
          quorate cannot rebuild a cluster without access to its members, so follow your platform's recovery procedure. A
          snapshot of ${params.member} at revision ${steps.save.output.revision} is on the quorate server at
          ${steps.save.output.path}${has(steps.s3_upload.output) ? ", and in " + steps.s3_upload.output.url :
          has(cluster.etcd.bucket) ? ", but its upload failed" : ""}.

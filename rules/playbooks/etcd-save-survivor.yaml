# yaml-language-server: $schema=../schemas/playbook.schema.json
# Saves a survivor's data as a backup when a cluster with only `etcd.endpoints` has lost quorum. It changes nothing in the
# cluster, so an operator must still recover it.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-save-survivor
  description: Save a snapshot of a surviving etcd member for a manual recovery.
spec:
  destroys: nothing
  params:
    member: {type: member, required: true, description: "The member to back up."}
    fail: {type: bool, default: false, description: "Whether to fail after saving."}
  timeout: 2h
  steps:
    - name: save
      title: Back up the survivor
      etcd.save_backup: {member: "${params.member}"}
      retry: {attempts: 3, delay: 5s, on: [timeout, unavailable]}
    - name: pruned
      title: Report the backups that made way
      when: 'steps.save.output.removed_for_space > 0'
      record:
        note: >-
          Warning: the server's backup disk was short of space. Older backups removed:
          ${steps.save.output.removed_for_space}.
    - name: s3_upload
      title: Upload the backup
      when: 'has(cluster.etcd.bucket)'
      on_error: continue
      etcd.upload_backup: {member: "${params.member}"}
      retry: {attempts: 2, delay: 1s, on: [unavailable]}
    - name: saved_at
      title: Report where the backup is
      record:
        note: >-
          The backup of ${params.member} is ${steps.save.output.path} on the quorate server
          (revision ${steps.save.output.revision}, ${format_bytes(steps.save.output.backup_bytes)})${
          has(steps.s3_upload.output) ? ", and was uploaded to " + steps.s3_upload.output.url :
          has(cluster.etcd.bucket) ? ", but its upload failed" : ""}.
    - name: not_repaired
      title: Report that the cluster is still down
      expect:
        that: '!params.fail'
        message: >-
          A snapshot of ${params.member} at revision ${steps.save.output.revision} is saved on the quorate server as
          ${steps.save.output.path}. etcd is still down. quorate cannot rebuild a cluster without access to its members,
          so follow your platform's recovery procedure.

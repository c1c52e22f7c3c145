# yaml-language-server: $schema=../schemas/playbook.schema.json
# Backs up every serving voter on its own host, without stopping it. To schedule it, add `schedule: {etcd-backup: 6h}` to
# the cluster. Backups are kept in <etcd.backups.dir>/kept, which should not be on the data disk. For a cluster with
# only `etcd.endpoints`, one voter is backed up to that directory on the quorate server.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-backup
  description: Back up each etcd voter and verify the backups.
spec:
  destroys: nothing
  timeout: 2h
  steps:
    # Compare the voters' hashes, and leave out a voter that differs from the majority.
    # Snapshot each voter. Keep a snapshot only if a restored copy has the same data as the member.
    # The server has no etcdutl, so it checks the checksum and structure of its snapshot instead.
    # With `etcd.backups.s3`, upload one of the backups. If that fails, the schedule retries only the upload.
    - use: back-up-members

# yaml-language-server: $schema=../schemas/playbook.schema.json
# Shrinks a database whose history is about to fill the quota. No key is lost and nothing is restarted. If live keys are
# the cause, it changes nothing and names the largest prefixes.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-compact
  description: Compact and defragment etcd before its history fills the quota.
spec:
  destroys: nothing
  params:
    keep: {type: int, default: 1000, min: 0, description: "How many revisions of history to keep."}
    skip_small: {type: bool, default: false, description: "Skip members with little to gain."}
  timeout: 2h
  steps:
    # Find out whether history is the cause, then request approval, saying which clients the compaction affects. The
    # keys are read from a follower if there is one.
    - name: space
      title: Measure the database
      etcd.space: {}
    - name: keys
      title: Find what takes the space
      etcd.key_usage:
        member: "${(etcd.following.filter(m, !(m in etcd.leaders)) + etcd.leaders)[0]}"
    - name: is_history
      title: Check that compaction can help
      expect:
        that: '!has(steps.space.output.quota) || steps.keys.output.bytes <= steps.space.output.quota / 100 * 75'
        message: >-
          Live keys take ${format_bytes(steps.keys.output.bytes)} of the ${format_bytes(steps.space.output.quota)}
          quota, so compacting would not help and nothing was changed. The largest prefixes are
          ${steps.keys.output.largest}. Delete unneeded keys, or restart the members one at a time with a larger
          --quota-backend-bytes (at most 8 GiB).
    - name: watchers
      title: Warn about watchers
      record:
        note: >-
          ${format_bytes(steps.space.output.used)} are in use, of which live keys take about
          ${format_bytes(steps.keys.output.bytes)}. Compaction keeps the last ${params.keep} revisions. If over 80% of
          the quota is then still in use, it discards all history. A watcher that lags or reconnects from an older
          revision gets "required revision has been compacted" and must list again, which Kubernetes does by itself.
          Watchers that are up to date are not affected.
    - name: ask
      approve: {show: [evidence, commands]}

    # Compact all but the last `keep` revisions, or everything if that does not free enough.
    - use: compact-history

    # Defragment one member at a time, the leader last.
    - use: defragment-members
  verify:
    that: 'size(etcd.near_quota) == 0'
    message: "A database is still over 80% of its quota. Raise --quota-backend-bytes, or delete keys."

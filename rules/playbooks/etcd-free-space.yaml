# yaml-language-server: $schema=../schemas/playbook.schema.json
# Clears a NOSPACE alarm. No key is lost and nothing is restarted, but history is: a client that watches from a compacted
# revision must list again. A member does not answer while it is defragmented, for a few seconds per GB.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: etcd-free-space
  description: Compact and defragment etcd, then clear the NOSPACE alarm.
spec:
  destroys: nothing
  params:
    keep: {type: int, default: 1000, min: 0, description: "How many revisions of history to keep."}
    skip_small: {type: bool, default: false, description: "Skip members with little to gain."}
  timeout: 2h
  steps:
    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Compact all but the last `keep` revisions, or everything if that does not free enough.
    - use: compact-history

    # Defragment one member at a time, the leader last. The quota counts the file size, so disarm the alarm only then.
    - use: defragment-members

    # Warn early: once the keys alone fill the quota, this playbook cannot help.
    - name: soon
      title: Warn that the database may fill again
      when: 'has(steps.live.output.quota) && steps.live.output.used > steps.live.output.quota / 2'
      record:
        note: >-
          etcd accepts writes again, but may soon fill up: ${has(steps.compact_all.output)
          ? "live keys use" : "live keys and recent history (which `--set keep=0` discards) use"}
          ${steps.live.output.used} of ${steps.live.output.quota} bytes. After this run, find the source of the growth
          and delete unneeded keys, or restart the members one at a time with a larger --quota-backend-bytes (at most
          8 GiB).
  verify:
    that: '!("NOSPACE" in etcd.alarms)'
    message: "The NOSPACE alarm is back. Raise --quota-backend-bytes, or delete keys."

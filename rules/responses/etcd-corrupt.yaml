# yaml-language-server: $schema=../schemas/response.schema.json
# etcd has found that its members' data differs. It keeps its quorum but rejects every write, and the corrupt member
# still serves reads.
apiVersion: quorate/v1
kind: Response
metadata:
  name: etcd-corrupt
  description: etcd rejects writes because a member's data is corrupt.
spec:
  about: etcd
  subject: [cluster]
  signals:
    alarm: '{alertname="etcdCorruptAlarm"}'
  when: 'signals.alarm.firing > 0'
  watch: auto
  memory: 30m
  stale_after: 8h5m

  grace: {for: 30s, samples: 3, max_gap: 15s}
  confirm: '"CORRUPT" in etcd.alarms'

  guards:
    cooldown: 5m
    backoff: {initial: 1m, factor: 2, max: 1h, jitter: 0.1}
    attempts: {max: 3, per: 24h, then: escalate}         # for example, no majority of the voters agrees

  ladder:
    - {playbook: etcd-replace-corrupt-member, mode: propose, optional: true}
  approval: {role: operator, timeout: 1h}

title: Compare the voters and disarm the alarm
after: [choose-corrupt-member]
steps:
    # The engine hashes every voter again before this step, and refuses it unless all agree (`no-corrupt-voter`).
    - name: disarm
      etcd.disarm_alarm: {alarm: CORRUPT}
      retry: {attempts: 5, delay: 1s, on: [timeout, unavailable]}

    # A NOSPACE alarm would still block writes. It has its own repair.
    - name: accepts_writes
      when: '!("NOSPACE" in etcd.alarms)'
      etcd.try_write: {}
      retry: {attempts: 20, delay: 500ms, on: [timeout, unavailable]}

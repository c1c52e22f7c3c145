# Sends the hosts' alerts both to quorate and to your own receiver.
route:
  receiver: oncall
  group_by: [cluster, alertname]
  routes:
    - receiver: quorate
      matchers: ['alertname=~"NodeSystemdServiceFailed|NodeFilesystemSpaceFillingUp"']
      group_wait: 5s
      group_interval: 1m
      continue: true
    - receiver: quorate
      matchers: ['alertname="QuorateHeartbeat"']
      group_interval: 1m
      repeat_interval: 4m
    # Keep this route last. After a match, `continue` tries only sibling routes, never the top-level `receiver`.
    - receiver: oncall
receivers:
  - name: oncall                       # add your pager or chat here
  - name: quorate
    webhook_configs:
      - url: http://127.0.0.1:9912/api/v1/webhook
        send_resolved: true

# The part of Alertmanager's configuration that posts to quorate. Its own route comes first and continues; the last one
# takes what goes on from there, so whoever is paged today is paged as before.
route:
  receiver: oncall
  group_by: [cluster, alertname]
  routes:
    - receiver: quorate
      matchers: ['alertname=~"[eE]tcd.*|Kube(rnetes)?(Node|API|Api|Etcd).*|ApiServerNotReachable|NoLeader|InsufficientMembers"']
      group_wait: 5s
      group_interval: 1m
      repeat_interval: 4h
      continue: true
    - receiver: quorate
      matchers: ['alertname="QuorateHeartbeat"']
      group_interval: 1m
      repeat_interval: 4m
    - receiver: oncall                 # quorate as a whole: one page, however many clusters it watches
      matchers: ['alertname=~"QuorateDeaf|QuorateStoreFails"']
      group_by: [alertname]
    # Keep it last. Once a route has matched, `continue` leads to those beside it, and never to the `receiver` above.
    - receiver: oncall
receivers:
  - name: oncall
  - name: quorate
    webhook_configs:
      - url: http://127.0.0.1:9912/api/v1/webhook
        send_resolved: true
        max_alerts: 0

# Alertmanager routes for quorate. The route with `continue` sends alerts to quorate. The last route also delivers them
# to your existing receiver, so paging is unchanged.
route:
  receiver: oncall
  group_by: [cluster, alertname]
  routes:
    - receiver: quorate                # fires after one minute, which is too soon for a page
      matchers: ['alertname="KubeNodeHeartbeatLost"']
      group_wait: 5s
      group_interval: 1m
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
    - receiver: oncall                 # one page for a failure of quorate itself, not one per cluster
      matchers: ['alertname=~"QuorateDeaf|QuorateStoreFails"']
      group_by: [alertname]
    - receiver: oncall                 # each of quorate's pages is a group, so none waits behind an earlier one
      matchers: ['alertname="QuorateNotice"']
      group_by: [cluster, id]
      group_wait: 5s
      group_interval: 1m
    # Keep this route last. After a match, `continue` tries only sibling routes, never the top-level `receiver`.
    - receiver: oncall
receivers:
  - name: oncall
  - name: quorate
    webhook_configs:
      - url: http://127.0.0.1:9912/api/v1/webhook
        send_resolved: true
        max_alerts: 0

# The Prometheus settings that quorate needs: its alert rules, an Alertmanager and two scrape jobs. The `cluster` label
# matches an alert to an entry in quorate's `clusters`.
global: {evaluation_interval: 15s}
rule_files: [/usr/share/quorate/alerts/*.yaml]
alerting:
  alertmanagers:
    - static_configs: [{targets: ['127.0.0.1:9093']}]
scrape_configs:
  - job_name: etcd
    scrape_interval: 5s
    static_configs:
      - targets: ['10.0.0.1:2381', '10.0.0.2:2381', '10.0.0.3:2381']
        labels: {cluster: prod}
  - job_name: quorate
    static_configs: [{targets: ['127.0.0.1:9912']}]

# Scrapes node_exporter, which must run with --collector.systemd. The label `cluster` selects the entry in quorate.yaml.
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [alerts.yaml]
alerting:
  alertmanagers:
    - static_configs: [{targets: ['127.0.0.1:9093']}]
scrape_configs:
  - job_name: node
    static_configs:
      - targets: ['192.0.2.7:9100', '192.0.2.8:9100']
        labels: {cluster: web}

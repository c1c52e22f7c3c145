# Prometheus alert rules for the responses in `rules`.
groups:
  - name: hosts
    rules:
      - alert: NodeSystemdServiceFailed
        expr: node_systemd_unit_state{state="failed"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.name }} has failed on {{ $labels.instance }}."}
      - alert: NodeFilesystemSpaceFillingUp
        expr: node_filesystem_avail_bytes{fstype!="tmpfs"} / node_filesystem_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} has less than 15% free space."}
      - alert: QuorateHeartbeat
        expr: group by (cluster) (up{job="node"})
        labels: {severity: none}
        annotations: {summary: "This alert always fires, so that quorate can verify alert delivery."}

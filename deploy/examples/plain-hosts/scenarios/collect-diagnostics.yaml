apiVersion: quorate/v1
kind: Scenario
metadata: {name: disk-usage-is-reported-once}
spec:
  response: disk-filling
  cluster: {name: web} # the hosts and the mode come from quorate.yaml
  timeline:
    - {at: 0s, command: {containing: /bin/df, replies: [{stdout: "/dev/sda1 20G 18G 2G 90% /"}]}}
    - {at: 0s, command: {containing: /usr/bin/du, replies: [{code: 1, stderr: No such file or directory}]}}
    - {at: 0s, alert: {labels: {alertname: NodeFilesystemSpaceFillingUp, instance: "192.0.2.7:9100"}}}
  expect:
    - by: 3m
      run: succeeded
      args:
        df: {host: web1}
        report: {channel: webhook, text: "Disk usage of web1:\n/dev/sda1 20G 18G 2G 90% /"}
    - {at: 30m, runs: 1}

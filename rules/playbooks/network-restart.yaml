# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts the pod network when many nodes are not ready while the API is up. No manifest is applied.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: network-restart
  description: Restart the pod network and, if needed, kube-proxy.
spec:
  destroys: nothing
  params:
    also: {type: list, default: [], description: "The DaemonSets of a network that quorate does not recognise."}
    despite: {type: list, default: [], description: "Controllers to ignore: cluster-api, medik8s."}
  timeout: 1h
  steps:
    # Find the DaemonSets of the network plugin and of kube-proxy.
    - use: find-network

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Pause health checks and restart the plugin. Restart kube-proxy too if the nodes do not recover.
    - use: restart-network

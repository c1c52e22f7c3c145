# yaml-language-server: $schema=../schemas/playbook.schema.json
# Saves the end of a node's kernel log and kubelet log, and reports the node's problems. Nothing is changed.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: node-diagnose
  description: Save a node's logs and report its problems.
spec:
  destroys: nothing
  params:
    node: {type: node, required: true, description: "The node."}
  timeout: 5m
  steps:
    - name: logs
      title: Read the node's logs
      when: 'has(nodes[params.node].host)'
      on_error: continue
      host.logs: {host: "${hosts.of_node(params.node)}"}
    - name: report
      title: Send the logs
      notify:
        text: >-
          ${params.node} reports ${size(nodes[params.node].problems) > 0 ? nodes[params.node].problems.join(", ") : "no problem"}.
          ${has(steps.logs.output) ? "Its logs are saved with this run." : "Its logs could not be read."}

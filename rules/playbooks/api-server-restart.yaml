# yaml-language-server: $schema=../schemas/playbook.schema.json
# Restarts API servers that are down. The cause is often elsewhere, so every control plane is diagnosed first.
apiVersion: quorate/v1
kind: Playbook
metadata:
  name: api-server-restart
  description: Restart the failed API servers one at a time until one is ready.
spec:
  destroys: nothing
  timeout: 1h
  steps:
    # Find out why each server is down. Fail if etcd has no quorum, or if a restart would not help.
    - use: diagnose-api-servers

    # Request approval.
    - name: ask
      approve: {show: [evidence, commands]}

    # Restart one server at a time until one is ready. Stop if anything gets worse.
    - use: restart-api-servers
  verify:
    that: 'api.verdict in ["up", "degraded"]'
    message: "No API server is ready. Check their logs."

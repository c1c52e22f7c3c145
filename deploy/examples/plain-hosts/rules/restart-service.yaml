# Restarts a failed systemd unit, and checks in Prometheus that it runs again. The host must list it in `services`.
apiVersion: quorate/v1
kind: Response
metadata: {name: service-failed, description: A systemd unit has failed.}
spec:
  about: host
  subject: [cluster, instance, name]
  signals:
    unit: '{alertname="NodeSystemdServiceFailed", name="nginx.service"}'
  when: 'signals.unit.firing > 0'
  queries:
    failed: 'node_systemd_unit_state{instance="${subject.instance}", name="${subject.name}", state="failed"}'
  confirm: 'queries.failed == 1.0'
  grace: {for: 1m}
  guards:
    attempts: {max: 3, per: 24h}
  ladder:
    - playbook: restart-service
      with: {host: "${host}", service: nginx, instance: "${subject.instance}", unit: "${subject.name}"}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: restart-service, description: Restart a service and check that it is active.}
spec:
  destroys: nothing
  params:
    host: {type: host, required: true}
    service: {type: string, required: true}  # its name in the host's `services`
    instance: {type: string, required: true} # its labels in Prometheus
    unit: {type: string, required: true}
  steps:
    - name: restart
      host.service.restart: {host: "${params.host}", service: "${params.service}"}
  verify:
    query: 'node_systemd_unit_state{instance="${params.instance}", name="${params.unit}", state="active"}'
    that: query.value == 1.0
    message: "${params.unit} is not active after its restart."

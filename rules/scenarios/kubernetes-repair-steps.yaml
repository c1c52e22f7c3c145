# yaml-language-server: $schema=../schemas/scenario.schema.json
# These scenarios fail if a repair loses a step that it needs. Each lists the steps that no earlier one covers.
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: api-server-is-restarted
  description: A stopped API server is restarted.
spec:
  response: api-server-down
  cluster: {nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {control_planes: {m1: stopped, m2: stopped}}}
    - {at: 5s, alert: {labels: {alertname: KubeAPIDown}}}
    - {at: 3m, approve: true}
  expect:
    - by: 6m
      playbook: api-server-restart
      run: succeeded
      steps: [host_access, look, etcd_first, any_down, helps, ask, out, in, ready, not_worse, recovered]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-is-restarted
  description: The network plugin is restarted.
spec:
  response: network-down
  cluster: {nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 3m, approve: true}
  expect:
    - by: 6m
      playbook: network-restart
      run: succeeded
      steps: [needed, network, known, ask, still_needed, checks, begun, gitops, rollout, helps, not_worse, ready]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: network-is-applied
  description: The network manifest is applied after a failed restart.
spec:
  response: network-down
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {network_manifest: /etc/quorate/network.yaml, network_sha256: abababababababababababababababababababababababababababababababab}}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready, n4: not_ready, n5: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n3}, copies: 3}}
    - {at: 0s, fail: {action: kubernetes.rollout_restart}}
    - {at: 3m, approve: true}
    - {at: 6m, approve: true}
  expect:
    - by: 9m
      playbook: network-apply
      run: succeeded
      steps: [needed, tried, differs, one_at_a_time, ask, still_needed, checks, gitops, apply, helps, ready]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: kubelet-is-restarted
  description: The kubelet of a node that is not ready is restarted.
spec:
  response: node-not-ready
  cluster: {nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 3m, approve: true}
  expect:
    - by: 6m
      playbook: node-restart-kubelet
      run: succeeded
      steps: [has_host, look, helps, no_dead_plane, controllers, ask, still_needed, healers, kubelet, ready]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: node-is-drained
  description: A node that does not recover is drained.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 6m, deny: true}        # the reboot
    - {at: 19m, approve: true}
  expect:
    - by: 21m
      playbook: node-drain
      run: succeeded
      steps: [controllers, pods, ask, covered, healers, cordon, drain]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: machine-is-replaced
  description: The machine of a node that does not recover is deleted.
spec:
  response: node-not-ready
  cluster: {mode: auto, nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2], labels: {machines: cluster-api}}
  timeline:
    - {at: 0s, state: {nodes: {n4: not_ready}}}
    - {at: 5s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, fail: {action: host.service.restart}}
    - {at: 6m, deny: true}        # the reboot
    - {at: 19m, approve: true}
  expect:
    - by: 21m
      playbook: node-replace
      run: succeeded
      steps: [needed, controllers, pods, can, not_own, ask, still_needed, covered, healers, cordon, drain, delete]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: joined-voter-is-removed
  description: The revert of a failed join removes its voter and moves its data aside.
spec:
  response: node-join-failed
  cluster: {nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {nodes: {n3: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n3}}}
    - {at: 3m, approve: true}
  expect:
    - by: 5m
      playbook: node-join-revert
      run: succeeded
      steps: [quorum, found, failed_join, no_other, new_member, arithmetic, ask, again, still_failed, still_no_other,
              claim, still_quorum, still_broken, voter_out, hold, stop, data, heard, kubelet, leave, not_mended]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: joined-learner-is-removed
  description: The revert of a failed join removes its learner.
spec:
  response: node-join-failed
  cluster: {nodes: [n1, n2, n3, n4, n5], control_planes: [m1, m2]}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: learner}, nodes: {n3: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeJoinFailed, node: n3}}}
    - {at: 3m, approve: true}
  expect:
    - by: 5m
      playbook: node-join-revert
      run: succeeded
      steps: [learner_out, node]

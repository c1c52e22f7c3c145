# yaml-language-server: $schema=../schemas/scenario.schema.json
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-acts
  description: Two of three hosts lose their disks. After the grace period, the cluster is rebuilt from the survivor.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 30s, decision: wait, reason: grace}
    - {by: 90s, decision: run, playbook: etcd-rebuild-hosts}
    - {by: 10m, run: succeeded, steps: [save, choose, fence, restore, start, loss, rejoin, compare]}
    - {at: 10m, outcome: recovered, state: {etcd.verdict: healthy, size(etcd.voters): 3}}
    - {at: 10m, metric: 'quorate_repair_attempts_total{cluster="c1",playbook="etcd-rebuild-hosts",outcome="succeeded"}', value: 1}
    - {at: 10m, metric: 'quorate_data_loss_possible{cluster="c1"}', value: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-starts-members
  description: Stopped members that still have their data are started without approval, even in propose mode.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {by: 3m, run: succeeded, playbook: etcd-start-members}
    - {at: 5m, runs: 1, metric: 'quorate_data_loss_possible{cluster="c1"}', value: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-asks
  description: In propose mode, a rebuild waits for approval, even across a restart of quorate.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 3m, restart: true}
    - {at: 5m, approve: true}
  expect:
    - {at: 2m, run: awaiting_approval}
    - {at: 4m, run: awaiting_approval, state: {etcd.verdict: lost}}
    - {by: 10m, run: succeeded, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-silent-survivor
  description: A survivor that was restarted and serves no clients is read from a copy of its data.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose, etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {etcd.members: {m1: silent, m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 5m, approve: true}
  expect:
    - {by: 10m, run: succeeded, playbook: etcd-rebuild-hosts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-stateful-set
  description: A StatefulSet is rebuilt after a majority of its pods lose their volumes.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}, etcd: {layout: statefulset}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {by: 10m, run: succeeded, playbook: etcd-rebuild-statefulset}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-undoes
  description: A rebuild that fails before its point of no return is rolled back.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 5s, fail: {action: etcd.data_in, error: disk_full, times: 1}}
  expect:
    - {by: 5m, run: undone, undone: [swap_out, stop, hold, fence]}
    - {at: 2m, state: {etcd.members.m1.alive: true}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-parks
  description: A rebuild that fails after its point of no return parks until an operator resumes it.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 5s, fail: {action: etcd.member_add_learner, error: denied, times: 1}}
    - {at: 10m, resume: true}
  expect:
    - {at: 9m, run: parked}
    - {by: 15m, run: succeeded, runs: 1}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-denied
  description: A denied approval request is repeated later.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m, deny: true}
  expect:
    - {at: 2m30s, decision: wait, reason: approval}
    - {at: 5m, run: awaiting_approval, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-observe
  description: A cluster in observe mode is never changed.
spec:
  response: etcd-quorum-lost
  cluster: {mode: observe}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, decision: skip, reason: observe, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-forming
  description: A cluster that was never seen healthy is not repaired, because it may still be forming.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  healthy_for: 0s
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, decision: skip, reason: forming, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-blind
  description: No repair starts while quorate itself may be network-isolated.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}, blind: true}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, decision: skip, reason: blind, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-silenced
  description: An alert that is silenced during the grace period starts no repair.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 20s, alert: {labels: {alertname: etcdInsufficientMembers}, status: silenced}}
  expect:
    - {at: 5m, decision: skip, reason: silenced, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-unknown
  description: No repair starts while every member's state is unknown, because the members may still serve clients.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m1: unknown, m2: unknown, m3: unknown}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, reason: unknown, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-permanence
  description: Members that may return are given up only after an operator attests them.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: unreachable, m3: unreachable}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 5m, attest: m2}
    - {at: 5m, attest: m3}
  expect:
    - {at: 4m, reason: permanence, runs: 0}
    - {by: 7m, decision: run, playbook: etcd-rebuild-hosts}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-no-survivor
  description: The incident is escalated if no member has any data.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m1: gone, m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, decision: escalate, reason: no_survivor, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-version
  description: No rebuild starts if the etcd tools on the hosts are too old.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}, etcd.tools: 3.4.30}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, reason: version, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-loss-budget
  description: A rebuild needs approval if the possible loss exceeds the loss budget.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {revisions: 10}, etcd: {write_rate_max: 100}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 5m, run: awaiting_approval}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-loss-open
  description: A second rebuild needs approval while the first loss is unacknowledged.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 20m, state: {etcd.members: {m2: gone, m3: gone}}}
  expect:
    - {at: 19m, run: succeeded}
    - {at: 25m, run: awaiting_approval, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-daily-limit
  description: A second rebuild within a day needs approval even after the first loss is acknowledged.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 10m, ack: true}
    - {at: 20m, state: {etcd.members: {m2: gone, m3: gone}}}
  expect:
    - {at: 19m, run: succeeded}
    - {at: 25m, run: awaiting_approval, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-inhibits
  description: No kubelet is restarted while etcd has no quorum.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose, nodes: [n1, n2, n3, n4]}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}, nodes: {n4: not_ready}}}
    - {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 10m, response: node-not-ready, decision: skip, reason: inhibited, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-gives-up
  description: A rebuild that keeps failing is retried with backoff, then escalated.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 5s, fail: {action: etcd.restore}}
  expect:
    - {by: 5m, decision: wait, reason: backoff}
    - {by: 20m, decision: escalate, reason: attempts, runs: 3}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-waits
  description: An alert that the probes do not confirm starts no repair.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - {at: 30s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, incidents: 1, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-resolves-in-grace
  description: A fault that resolves within the grace period starts no repair.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 30s, state: {etcd.members: {m2: up, m3: up}}}
    - {at: 55s, alert: {labels: {alertname: etcdInsufficientMembers}, status: resolved}}
  expect:
    - {at: 20s, decision: wait, reason: grace}
    - {by: 10m, incident: closed, outcome: not_confirmed}
    - {at: 10m, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-storm
  description: 500 alerts, each delivered twice, produce one incident and one run.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}, copies: 500}}
    - {at: 10s, alert: {labels: {alertname: etcdInsufficientMembers}, copies: 500}}
  expect:
    - {at: 2m, incidents: 1, runs: 1, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-paused
  description: No repair starts while the cluster is paused.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, pause: true}
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 10m, unpause: true}
  expect:
    - {at: 9m, decision: skip, reason: paused, runs: 0}
    - {from: 10m, by: 11m, decision: run, playbook: etcd-start-members}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-again
  description: Members that crash again soon after their start wait for no cooldown.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, loss_budget: {window: 30s}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 0s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m30s, state: {etcd.members: {m2: stopped, m3: stopped}}}
  expect:
    - {by: 2m29s, run: succeeded}
    - {from: 3m, by: 4m, run: succeeded, runs: 2}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-unstarted-voter
  description: A second voter that never started is dropped, after approval even in auto mode.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, etcd: {members: [m1, m2]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: removed}}}
    - {at: 1m, state: {etcd.members: {m2: unstarted}}}
    - {at: 2m, alert: {labels: {alertname: etcdNoLeader}}}
    - {at: 10m, approve: true}
  expect:
    - {at: 9m, run: awaiting_approval, playbook: etcd-rebuild-hosts, state: {etcd.verdict: lost}}
    - {by: 15m, run: succeeded}
    - {at: 1h, runs: 1, state: {etcd.verdict: single, etcd.has_quorum: true}}
    - {at: 1h, response: etcd-member-down, runs: 0}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-powers-on
  description: Hosts that are off are switched on after approval, and nothing is rebuilt.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, power: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {machines: {m2: powered_off, m3: powered_off}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m, run: awaiting_approval, playbook: etcd-power-on}
    - by: 5m
      playbook: etcd-power-on
      run: succeeded
      steps: [needed, power_on, any_on, booted, serving]
    - {at: 7m, runs: 1, state: {etcd.verdict: healthy}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-power-cycles
  description: Of two hosts that hang, one is switched off and on after approval, which restores the quorum.
spec:
  response: etcd-quorum-lost
  cluster: {mode: auto, power: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {machines: {m2: hung, m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m, run: awaiting_approval, playbook: etcd-power-cycle}
    - by: 5m
      playbook: etcd-power-cycle
      run: succeeded
      steps: [needed, ask, power_off, power_on, booted, serving]
    - {at: 6m, runs: 1, state: {etcd.verdict: degraded}}
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: etcd-quorum-lost-switches-off
  description: A rebuild switches the hosts of attested members off, and they stay off.
spec:
  response: etcd-quorum-lost
  cluster: {mode: propose, power: [m1, m2, m3]}
  timeline:
    - {at: 0s, state: {machines: {m2: hung, m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 30s, attest: m2}
    - {at: 30s, attest: m3}
    - {at: 3m, approve: true}
  expect:
    - {at: 2m, state: {'hosts["h-m2"].power': "on"}}
    - by: 6m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [ask, fence_power_off, restore]
    - {at: 8m, state: {'hosts["h-m2"].power': "off", 'hosts["h-m3"].power': "off"}}

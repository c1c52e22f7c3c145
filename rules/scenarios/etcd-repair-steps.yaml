# yaml-language-server: $schema=../schemas/scenario.schema.json
# These scenarios fail if a repair loses a step that it needs. Each lists the steps that no earlier one covers.
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: five-members-two-survive
  description: The survivor that is not chosen is stopped and fenced before the rebuild.
spec:
  response: etcd-quorum-lost
  cluster: {etcd: {members: [m1, m2, m3, m4, m5]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: gone, m4: gone, m5: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m, approve: true}
  expect:
    - by: 4m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [evidence, claim, lies, state, goes_on, log, snapshot, saved, choose, disk, unit, ask, fence_mask,
              fence_kill, fence_stop, fence_data, hold, stop, copy, restore, swap_out, swap_in, start, single, loss,
              writable, stray, found, empty_data, has_quorum, mounted, add, listed, args, unmask, start_learner,
              caught_up, source_lives, source_runs, runs, promote, votes, not_lost, runs_again, settled, connected,
              joiners_serve, not_lost_again, compare, still_writable]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: silent-survivor-is-copied
  description: A survivor that serves no clients is stopped, copied and started again.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 1s, state: {etcd.members: {m1: silent}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 3m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [all_seen, seen, tries, between_tries, blank_mask, blank_stop, quiet_mask, quiet_stop, quiet_copy,
              quiet_unmask, quiet_start, scratch, blank_unmask, seen]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: denied-snapshot-is-copied
  description: A survivor that refuses the snapshot is copied after a separate approval.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 0s, fail: {action: etcd.snapshot, error: denied, times: 1}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m, approve: true}
    - {at: 3m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [denied_state, may_stop, seen, denied_mask, denied_stop, denied_log, denied_copy, denied_unmask,
              denied_start, denied_scratch, denied_snapshot, denied_blank_unmask, seen]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: full-survivor-is-made-writable
  description: The NOSPACE alarm of a restored database is cleared.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 0s, state: {etcd.members: {m2: gone, m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m, approve: true}
  expect:
    - by: 4m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [compact, defragment, disarm_space]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: unreachable-members-are-left-out
  description: The survivor serves alone while the other hosts are unreachable.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.members: {m2: unreachable, m3: unreachable}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 90s, attest: m2}
    - {at: 90s, attest: m3}
    - {at: 3m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-rebuild-hosts
      run: succeeded
      steps: [stays_up]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: five-pods-two-survive
  description: The pod that is not chosen loses its data before the set grows again.
spec:
  response: etcd-quorum-lost
  cluster: {etcd: {layout: statefulset, members: [m1, m2, m3, m4, m5]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: gone, m4: gone, m5: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 2m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-rebuild-statefulset
      run: succeeded
      steps: [evidence, fit, claim, open, log, snapshot, choose, set, ask, hold, gitops, fence_stop, fence_data, stop,
              restore, swap_out, swap_in, last_open, start, single, loss, away, open_again, empty, own, add, args,
              start_learner, caught_up, joins_no_more, own_pod, serves_again, source_lives, promote, settled, joined,
              not_lost_again, compare, still_writable]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: stopped-pod-is-copied
  description: A pod that is not running is read from a copy of its data.
spec:
  response: etcd-quorum-lost
  cluster: {etcd: {layout: statefulset, members: [m1, m2, m3, m4, m5]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: gone, m4: gone, m5: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
    - {at: 90s, attest: m2}
    - {at: 2m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-rebuild-statefulset
      run: succeeded
      steps: [quiet_copy, scratch]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: stopped-majority-is-started
  description: Stopped members are started.
spec:
  response: etcd-quorum-lost
  timeline:
    - {at: 0s, state: {etcd.members: {m2: stopped, m3: stopped}}}
    - {at: 5s, alert: {labels: {alertname: etcdInsufficientMembers}}}
  expect:
    - by: 3m
      playbook: etcd-start-members
      run: succeeded
      steps: [next, same_places, log, unit, not_masked, not_held, not_disabled, outvoted, still_wanted, process,
              any_down, not_outvoted, any_started, enough_started, quorum, enough]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: stopped-member-is-started
  description: A single stopped member is started and follows the leader again.
spec:
  response: etcd-member-down
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 6m
      playbook: etcd-start-members
      run: succeeded
      steps: [joined, stayed_up]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: failed-start-opens-a-copy
  description: If a member does not start, a copy of its data is opened.
spec:
  response: etcd-member-down
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: stopped}}}
    - {at: 0s, fail: {action: host.service.start, error: tool}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
  expect:
    - by: 15m
      playbook: etcd-start-members
      run: failed
      steps: [open_failed]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: hung-member-is-restarted
  description: A member that hangs is killed and started.
spec:
  response: etcd-member-down
  timeline:
    - {at: 0s, state: {etcd.members: {m3: hung}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 7m
      playbook: etcd-restart-member
      run: succeeded
      steps: [state, own_machine, running, ask, now, still_running, has_quorum, needed, kill, killed, stop, stopped,
              start, serves]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: two-members-are-replaced
  description: Two lost voters of five are removed and added back.
spec:
  response: etcd-member-down
  cluster: {etcd: {members: [m1, m2, m3, m4, m5]}}
  timeline:
    - {at: 0s, state: {etcd.members: {m4: gone, m5: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 6m
      playbook: etcd-replace-member
      run: succeeded
      steps: [claim, fit, fit_also, mounted, unit, writable, own_machine, own_etcd, own_keys, startable, joinable,
              nobodys, mounted, others, led, save, ask, hold, remove, remove_one, stop, old_data, hold_also, led_again,
              joined, joined_one, compare]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: static-pod-is-replaced
  description: A lost member in a static pod is replaced.
spec:
  response: etcd-member-down
  cluster: {etcd: {layout: static_pods}}
  timeline:
    - {at: 0s, state: {etcd.members: {m3: gone}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 6m
      playbook: etcd-replace-member
      run: succeeded
      steps: [mounted, own_manifest, serves_again]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: learner-is-promoted
  description: A learner that has caught up becomes a voter.
spec:
  response: etcd-member-down
  timeline:
    - {at: 0s, state: {etcd.members: {m3: learner}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 6m
      playbook: etcd-promote-member
      run: succeeded
      steps: [fit, caught_up, promote]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: added-member-joins
  description: A member that was added but never started joins with an empty data directory.
spec:
  response: etcd-member-down
  timeline:
    - {at: 0s, state: {etcd.members: {m3: added}}}
    - {at: 5s, alert: {labels: {alertname: etcdMembersDown}}}
    - {at: 4m, approve: true}
  expect:
    - by: 6m
      playbook: etcd-rejoin-member
      run: succeeded
      steps: [claim, fit, free, others, mounted, database, ask, still_free, mounted, hold, stop, old_data, old_log,
              led_again, still_up, joined, compare]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: partition-is-reported
  description: A cluster without a leader is examined and reported.
spec:
  response: etcd-leaderless
  cluster: {mode: auto}
  timeline:
    - {at: 0s, state: {etcd.partitioned: true}}
    - {at: 5s, alert: {labels: {alertname: etcdNoLeader}}}
  expect:
    - by: 2m
      playbook: etcd-leaderless
      run: succeeded
      steps: [look]
---
apiVersion: quorate/v1
kind: Scenario
metadata:
  name: history-is-compacted
  description: A full database is compacted and defragmented.
spec:
  response: etcd-no-space
  timeline:
    - {at: 0s, state: {etcd.full: history}}
    - {at: 5s, alert: {labels: {alertname: etcdDatabaseQuotaLowSpace}}}
    - {at: 1m, approve: true}
  expect:
    - by: 5m
      playbook: etcd-free-space
      run: succeeded
      steps: [ask, spare, compact, kept, live, fits, disk, disk_enough, quiet, defragment, follows, move,
              defragment_last, follows_again, disarm, writable]

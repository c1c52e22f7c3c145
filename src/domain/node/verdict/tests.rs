//! Tests each row of the node verdict table.

use super::{
    fixtures::{ready_condition, ready_node},
    *,
};
use crate::node::evidence::{Lease, Taint};

const NOW: Time = Time(1_800_000_000_000);

/// The state of the leases in a test: not probed, renewed or not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseBehavior {
    Unasked,
    Move,
    Stand,
}

/// Computes the verdicts for nodes whose leases are all in the state `leases`.
fn assess_with_leases(
    nodes: &Nodes,
    leases: LeaseBehavior,
    is_settled: bool,
    unread: Option<&str>,
) -> Judgement {
    let mut heartbeats = Heartbeats::default();
    if leases != LeaseBehavior::Unasked {
        for ago in [60, 40, 20, 0] {
            let at = NOW.before(Duration::from_secs(ago));
            let renewed = if leases == LeaseBehavior::Move { at.0 } else { 0 };
            let duration = Duration::from_secs(40);
            let lease =
                |node: &NodeName| Lease { node: node.clone(), renewal_digest: renewed, duration };
            heartbeats.record_leases(&nodes.keys().map(lease).collect::<Vec<_>>(), at, at);
        }
    }
    let hosts = BTreeMap::new();
    let inputs = NodeVerdictInputs {
        stopped: &BTreeMap::new(),
        nodes,
        read_error: unread,
        heartbeats: &heartbeats,
        is_settled,
        hosts: &hosts,
        now: NOW,
    };
    judge(&inputs, None, &BTreeSet::new())
}

#[track_caller]
fn check_verdict(node: Node, leases: LeaseBehavior, expected: NodeVerdict, told: &str) {
    let nodes: Nodes = [("n1".into(), Arc::new(node))].into_iter().collect();
    let judgement = assess_with_leases(&nodes, leases, true, None);
    let state = &judgement.nodes["n1"];
    assert_eq!(state.verdict, expected, "{leases:?} {state:?}");
    assert!(state.why.to_string().contains(told), "{}", state.why);
}

fn node_with_ready_status(holds: Option<bool>) -> Node {
    Node { ready: ready_condition(holds), ..ready_node() }
}

/// Covers requirements C4, C14 (tests/README.md).
#[test]
fn verdict_combines_condition_and_lease() {
    use LeaseBehavior::{Move, Stand, Unasked};
    use NodeVerdict::{NotReady, Ready, Unknown, Unreachable};
    for leases in [Unasked, Move] {
        check_verdict(node_with_ready_status(Some(true)), leases, Ready, "kubelet reports Ready");
        check_verdict(
            node_with_ready_status(Some(false)),
            leases,
            NotReady,
            "KubeletNotReady: container runtime network",
        );
    }
    check_verdict(node_with_ready_status(None), Unasked, Unreachable, "stopped posting");
    check_verdict(Node { ready: None, ..ready_node() }, Unasked, Unreachable, "never posted");
    check_verdict(node_with_ready_status(None), Stand, Unreachable, "not been renewed for 1m");
    check_verdict(
        node_with_ready_status(Some(false)),
        Stand,
        Unreachable,
        "not been renewed for 1m",
    );
    // The lease has expired but the node is still marked `Ready`, as when the node controller is down or has not caught
    // up. The node must count as unreachable.
    check_verdict(
        node_with_ready_status(Some(true)),
        Stand,
        Unreachable,
        "check the controller-manager",
    );
    check_verdict(node_with_ready_status(None), Move, Unknown, "condition is stale");
}

/// Covers requirements C(g), E24, E26 (tests/README.md).
#[test]
fn intentionally_down_nodes_are_excluded() {
    let taint = |key: &str| vec![Taint { key: key.into(), effect: "NoSchedule".into() }];
    let mark = |key: &str, value: &str| vec![(key.into(), value.into())];
    let state = "machineconfiguration.openshift.io/state";
    let config = |desired: &str| {
        let [current, wanted] = ["currentConfig", "desiredConfig"]
            .map(|key| format!("machineconfiguration.openshift.io/{key}"));
        [mark(&current, "a"), mark(&wanted, desired), mark(state, "Done")].concat()
    };
    for (node, told) in [
        (Node { controller_annotations: config("b"), ..ready_node() }, "machine config operator"),
        (Node { cordoned: true, ..ready_node() }, "cordoned"),
        (Node { deleting: true, ..ready_node() }, "being deleted"),
        (Node { created: NOW.before(Duration::from_mins(9)), ..ready_node() }, "is new"),
        (Node { taints: taint("karpenter.sh/disrupted"), ..ready_node() }, "karpenter"),
        (
            Node {
                controller_annotations: mark("weave.works/kured-reboot-in-progress", "x"),
                ..ready_node()
            },
            "kured",
        ),
        (
            Node { controller_annotations: mark(state, "Working"), ..ready_node() },
            "machine config operator",
        ),
    ] {
        check_verdict(
            node.clone(),
            LeaseBehavior::Unasked,
            NodeVerdict::Ready,
            "kubelet reports Ready",
        );
        for holds in [None, Some(false)] {
            let away = Node { ready: ready_condition(holds), ..node.clone() };
            check_verdict(away, LeaseBehavior::Unasked, NodeVerdict::Excluded, told);
        }
    }
    let updated = Node { controller_annotations: config("a"), ..node_with_ready_status(None) };
    check_verdict(updated, LeaseBehavior::Unasked, NodeVerdict::Unreachable, "stopped posting");
}

fn nodes_with_unreachable(count: usize, lost: usize) -> Nodes {
    let node = |number| {
        let node = if number < lost { node_with_ready_status(None) } else { ready_node() };
        (format!("n{number}").into(), Arc::new(node))
    };
    (0..count).map(node).collect()
}

/// While the API server is down, every node's verdict must be unknown, because kubelets cannot renew their leases. Just
/// after it recovers, node conditions alone must not be trusted either.
/// Covers requirements C17, E9 (tests/README.md).
#[test]
fn api_outage_makes_nodes_unknown() {
    for leases in [LeaseBehavior::Unasked, LeaseBehavior::Stand] {
        let judgement = assess_with_leases(
            &nodes_with_unreachable(4, 4),
            leases,
            true,
            Some("its etcd does not answer it"),
        );
        let states = judgement.nodes.values();
        assert!(states.clone().all(|state| state.verdict == NodeVerdict::Unknown));
        assert!(states.clone().all(|state| state.lease_fresh.is_none()));
        assert_eq!(judgement.shared_cause, None);
    }
    let back = |leases| {
        assess_with_leases(&nodes_with_unreachable(4, 2), leases, false, None).counts_by_verdict()
    };
    assert_eq!(back(LeaseBehavior::Unasked), BTreeMap::from([(NodeVerdict::Unknown, 4)]));
    let heard = BTreeMap::from([(NodeVerdict::Ready, 2), (NodeVerdict::Unknown, 2)]);
    assert_eq!(back(LeaseBehavior::Move), heard, "what moves speaks before the controllers do");
}

/// If at least three nodes and 55 % of all nodes are unreachable, they must share one reason, which points to the
/// kubelets' connection to the API server.
/// Covers requirements C(k), E24 (tests/README.md).
#[test]
fn mass_outage_has_shared_reason() {
    for (count, lost, is_one) in [(2, 2, false), (3, 3, true), (6, 3, false), (9, 5, true)] {
        let judgement = assess_with_leases(
            &nodes_with_unreachable(count, lost),
            LeaseBehavior::Unasked,
            true,
            None,
        );
        assert_eq!(judgement.counts_by_verdict()[&NodeVerdict::Unreachable], lost);
        assert_eq!(judgement.shared_cause.is_some(), is_one, "{lost} of {count}");
        let told = judgement.nodes["n0"].why.to_string().contains("the kubelets' connection");
        assert_eq!(told, is_one);
    }
}

#[test]
fn verdict_history_follows_node_uid() {
    let at = |seconds| NOW.after(Duration::from_secs(seconds));
    let judged = |node: Node, now, before: Option<&Judgement>| {
        let nodes: Nodes = [("n1".into(), Arc::new(node))].into_iter().collect();
        let (heartbeats, hosts) = (Heartbeats::default(), BTreeMap::new());
        let inputs = NodeVerdictInputs {
            stopped: &BTreeMap::new(),
            nodes: &nodes,
            read_error: None,
            heartbeats: &heartbeats,
            is_settled: true,
            hosts: &hosts,
            now,
        };
        judge(&inputs, before, &BTreeSet::new())
    };
    let young = |holds| Node { created: NOW, ..node_with_ready_status(holds) };
    let first = judged(young(Some(true)), at(0), None);
    let second = judged(young(Some(true)), at(10), Some(&first));
    assert_eq!(second.nodes["n1"].since, at(0));
    let lost = judged(young(None), at(20), Some(&second));
    let state = &lost.nodes["n1"];
    assert_eq!(
        (state.verdict, state.since),
        (NodeVerdict::Unreachable, at(20)),
        "it was ready before"
    );
    let other = Node { uid: "uid-2".into(), ..young(None) };
    assert_eq!(judged(other, at(30), Some(&lost)).nodes["n1"].verdict, NodeVerdict::Excluded);
}

/// Whether a node is flapping after these probes, each with its minute, `Ready` status and boot ID.
fn is_flapping_after(probes: &[(u64, Option<bool>, u128)]) -> bool {
    let (heartbeats, hosts) = (Heartbeats::default(), BTreeMap::new());
    let mut last: Option<Judgement> = None;
    for &(minute, holds, boot) in probes {
        let boot_id = Some(uuid::Uuid::from_u128(boot));
        let node = Node { boot_id, ..node_with_ready_status(holds) };
        let nodes: Nodes = [("n1".into(), Arc::new(node))].into_iter().collect();
        let now = NOW.after(Duration::from_mins(minute));
        let inputs = NodeVerdictInputs {
            stopped: &BTreeMap::new(),
            nodes: &nodes,
            read_error: None,
            heartbeats: &heartbeats,
            is_settled: true,
            hosts: &hosts,
            now,
        };
        let mut judgement = judge(&inputs, last.as_ref(), &BTreeSet::new());
        judgement.find_problems(&ConditionTable::default(), now);
        last = Some(judgement);
    }
    let problems = &last.unwrap().nodes["n1"].problems;
    problems.iter().any(|problem| &*problem.name == crate::node::conditions::FLAPPING)
}

#[test]
fn two_recent_recoveries_are_flapping() {
    let (up, down) = (Some(true), Some(false));
    let twice = [(0, down, 1), (1, up, 1), (5, None, 1), (6, up, 1)];
    assert!(!is_flapping_after(&twice[..2]));
    assert!(is_flapping_after(&twice));
    for (next, expected) in [
        ((30, up, 1), true),
        ((31, up, 1), false),
        ((7, down, 1), true),
        ((7, None, 1), false),
        ((7, up, 2), false),
    ] {
        assert_eq!(is_flapping_after(&[&twice[..], &[next]].concat()), expected, "{next:?}");
    }
}

/// After a reboot, a kubelet may report its new boot ID before it is ready.
#[test]
fn reboot_ends_flapping() {
    let (up, down) = (Some(true), Some(false));
    let twice = [(0, down, 1), (1, up, 1), (5, down, 1), (6, up, 1)];
    for reboot in [[(8, None, 1), (9, up, 2)], [(8, down, 2), (9, up, 2)]] {
        assert!(!is_flapping_after(&[&twice[..], &reboot[..]].concat()), "{reboot:?}");
    }
}

#[test]
fn graceful_shutdown_excludes_node_for_a_while() {
    let mut shutting_down = ready_condition(Some(false));
    shutting_down.as_mut().unwrap().message = "node is shutting down".into();
    let (heartbeats, hosts, mut before) = (Heartbeats::default(), BTreeMap::new(), None);
    for (minute, ready, expected) in [
        (0, shutting_down.clone(), NodeVerdict::Excluded),
        (9, ready_condition(None), NodeVerdict::Excluded),
        (10, ready_condition(None), NodeVerdict::Unreachable),
        (11, ready_condition(Some(true)), NodeVerdict::Ready),
        (12, shutting_down, NodeVerdict::Excluded),
        (13, ready_condition(Some(true)), NodeVerdict::Ready),
        (14, ready_condition(None), NodeVerdict::Unreachable),
    ] {
        let nodes: Nodes =
            [("n1".into(), Arc::new(Node { ready, ..ready_node() }))].into_iter().collect();
        let now = NOW.after(Duration::from_mins(minute));
        let inputs = NodeVerdictInputs {
            stopped: &BTreeMap::new(),
            nodes: &nodes,
            read_error: None,
            heartbeats: &heartbeats,
            is_settled: true,
            hosts: &hosts,
            now,
        };
        let judgement = judge(&inputs, before.as_ref(), &BTreeSet::new());
        assert_eq!(judgement.nodes["n1"].verdict, expected, "at minute {minute}");
        before = Some(judgement);
    }
}

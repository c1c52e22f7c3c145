//! Tests each node guard. etcd and the API servers run on the hosts of `n1` to `n3`, one per zone. Each zone also has
//! two workers, starting with `w1` and `w2`.

use std::{collections::BTreeMap, sync::Arc};

use super::*;
use crate::{
    api_server::evidence::{ApiServerEvidence, ApiServerProbe, Readiness},
    cell::{
        input::{Input, NodeProbeResult},
        tests,
    },
    etcd::{
        probe::{evidence::DataState, reading::Reading},
        verdict::fixtures::{
            NOW, empty_case, last_known_state, member_without_data, quorum_read_of, running_member,
        },
    },
    inventory::Kubernetes,
    node::{
        evidence::{Node, NodesEvidence},
        verdict::fixtures::{ready_condition, ready_node},
    },
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

struct NodeGuardFixture {
    nodes: BTreeMap<&'static str, Node>,
    /// Hosts whose API server is not ready.
    api_down: Vec<&'static str>,
    /// The etcd members that are down.
    gone: Vec<&'static str>,
    /// The limit on the number of unhealthy nodes.
    most: MaxUnhealthy,
}

impl NodeGuardFixture {
    fn new() -> Self {
        let node = |host: &str, zone: &str, control_plane| Node {
            addresses: vec![host.into()],
            zone: Some(zone.into()),
            control_plane,
            ..ready_node()
        };
        let nodes = [
            ("n1", node("h-m1", "a", true)),
            ("n2", node("h-m2", "b", true)),
            ("n3", node("h-m3", "c", true)),
            ("w1", node("h-w1", "a", false)),
            ("w2", node("h-w2", "a", false)),
            ("w3", node("h-w3", "b", false)),
            ("w4", node("h-w4", "b", false)),
            ("w5", node("h-w5", "c", false)),
            ("w6", node("h-w6", "c", false)),
        ];
        let most = Some(NodeLimit::Percent(40));
        let most = MaxUnhealthy { cluster: most, zone: most };
        Self { nodes: nodes.into(), api_down: Vec::new(), gone: Vec::new(), most }
    }

    fn mark_not_ready(&mut self, names: &[&'static str]) {
        for name in names {
            self.nodes.get_mut(name).unwrap().ready = ready_condition(Some(false));
        }
    }

    /// A cell that has probed this cluster.
    fn probed_cell(&self) -> Cell {
        let mut cell = tests::new_cell(|cluster| {
            cluster.kubernetes = Some(Kubernetes::InCluster);
            for (name, host) in &mut cluster.hosts {
                host.address = Some(name.to_string());
            }
        });
        cell.probes.last_known = Some(Arc::new(last_known_state(&ALL_MEMBERS, 100)));
        let alive = if self.gone.len() < 2 {
            running_member(100).with_leader("m1")
        } else {
            running_member(100)
        };
        let case = empty_case().with_members(&ALL_MEMBERS, &alive);
        let case = self.gone.iter().fold(case, |case, name| {
            case.with_member(name, member_without_data(DataState::Missing))
        });
        let case = if self.gone.len() < 2 {
            case.with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100))
        } else {
            case
        };
        self.apply_node_probe(&tests::apply_probe(&cell, &case, NOW).0)
    }

    /// The cell after another node probe.
    fn apply_node_probe(&self, cell: &Cell) -> Cell {
        let server = |member: &str| {
            let host = format!("h-{member}");
            let failing = self.api_down.contains(&member).then(|| "informer-sync".to_owned());
            let ready =
                Reading::known(Readiness { failing: failing.into_iter().collect() }, NOW, 1);
            ApiServerProbe { url: host.clone(), host: Some(host.into()), ready, without_etcd: None }
        };
        let nodes = self.nodes.iter().map(|(name, node)| ((*name).into(), Arc::new(node.clone())));
        let result = NodeProbeResult {
            pods: Vec::new(),
            began: NOW,
            servers: ApiServerEvidence {
                servers: ALL_MEMBERS.map(server).into(),
                probe_error: None,
            },
            nodes: NodesEvidence { nodes: Reading::known(nodes.collect(), NOW, 1), leases: None },
            hosts: [].into(),
        };
        cell.step(&[Input::NodesProbed(Some(Box::new(result)))], NOW).next
    }

    /// Checks which guards block a repair of this node, and their messages.
    #[track_caller]
    fn check_blocking_guards(&self, node: &str, expected: &[(&str, &str)]) {
        let guards = node_repair_guards(&self.probed_cell(), node, self.most, false);
        let held = guards.iter().filter_map(|guard| {
            let said = guard.blocking_decision(NOW)?.text;
            Some((format!("{guard:?}").split('(').next().unwrap_or_default().to_owned(), said))
        });
        let held: Vec<_> = held.collect();
        let is_so = |((name, said), (wanted, told)): (&(String, String), &(&str, &str))| {
            name == wanted && said.contains(told)
        };
        assert!(
            held.len() == expected.len() && held.iter().zip(expected).all(is_so),
            "{node}: {held:#?}"
        );
    }
}

/// Covers requirement C14 (tests/README.md).
#[test]
fn single_unready_node_is_repaired() {
    for node in ["n1", "w1"] {
        let mut ward = NodeGuardFixture::new();
        ward.mark_not_ready(&[node]);
        ward.check_blocking_guards(node, &[]);
    }
}

/// Covers requirements C(g), E24, E26 (tests/README.md).
#[test]
fn excluded_node_is_not_repaired() {
    type ExclusionCase = (fn(&mut Node), &'static str);
    let change: [ExclusionCase; 4] = [
        (|node| node.cordoned = true, "is cordoned"),
        (|node| node.deleting = true, "is being deleted"),
        (|node| node.created = NOW, "is new"),
        (
            |node| {
                node.controller_annotations =
                    vec![("weave.works/kured-reboot-in-progress".into(), "x".into())];
            },
            "kured",
        ),
    ];
    for (change, told) in change {
        let mut ward = NodeGuardFixture::new();
        ward.mark_not_ready(&["w1"]);
        change(ward.nodes.get_mut("w1").unwrap());
        ward.check_blocking_guards("w1", &[("NotExcluded", told)]);
    }
}

/// Covers requirement C20 (tests/README.md).
#[test]
fn new_node_readiness_survives_restart() {
    let mut ward = NodeGuardFixture::new();
    ward.nodes.get_mut("w1").unwrap().created = NOW;
    let cell = ward.probed_cell();
    ward.mark_not_ready(&["w1"]);
    let mut cell = ward.apply_node_probe(&cell);
    cell.probes.nodes.discard_results();
    let cell = ward.apply_node_probe(&cell);
    assert_ne!(cell.node("w1").unwrap().verdict, NodeVerdict::Excluded);
    let cell = ward.apply_node_probe(&cell);
    assert_eq!(cell.node("w1").unwrap().verdict, NodeVerdict::NotReady);
}

/// Covers requirement E24 (tests/README.md).
#[test]
fn unhealthy_node_limit_blocks_repair() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["w1", "w3", "w5"]);
    ward.check_blocking_guards("w1", &[]);
    ward.mark_not_ready(&["n1"]);
    ward.check_blocking_guards(
        "w1",
        &[("Unhealthy", "4 of 9 nodes in the cluster are unhealthy, more than the 3")],
    );
    ward.most.cluster = Some(NodeLimit::Nodes(4));
    ward.check_blocking_guards(
        "w1",
        &[("Unhealthy", "2 of 3 nodes in zone a are unhealthy, more than the 1")],
    );
    ward.check_blocking_guards("w3", &[]);
    ward.most.zone = None;
    ward.check_blocking_guards("w1", &[]);
    ward.most.cluster = Some(NodeLimit::Nodes(3));
    ward.check_blocking_guards("w1", &[("Unhealthy", "more than the 3")]);
    ward.nodes.get_mut("w5").unwrap().cordoned = true;
    ward.check_blocking_guards("w1", &[]);
}

/// Covers requirements C9, E9 (tests/README.md).
#[test]
fn api_outage_blocks_node_repair() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["w1"]);
    ward.api_down = ALL_MEMBERS.into();
    ward.check_blocking_guards("w1", &[("Unhealthy", "while the API server is unavailable")]);
    ward.most = MaxUnhealthy::default();
    ward.check_blocking_guards("w1", &[("Unhealthy", "while the API server is unavailable")]);
}

/// Covers requirements C13, C(i) (tests/README.md).
#[test]
fn control_plane_repair_needs_another_server() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["n1"]);
    ward.api_down = vec!["m2"];
    ward.check_blocking_guards("n1", &[]);
    ward.api_down = vec!["m2", "m3"];
    ward.check_blocking_guards("n1", &[("ControlPlane", "no other API server is ready")]);
    ward.check_blocking_guards("w1", &[]);
}

/// Covers requirement E24 (tests/README.md).
#[test]
fn needed_voter_blocks_node_repair() {
    let mut ward = NodeGuardFixture::new();
    ward.gone = vec!["m2"];
    ward.mark_not_ready(&["n1"]);
    ward.check_blocking_guards("n1", &[("Voter", "host h-m1 runs m1")]);
    ward.check_blocking_guards("n2", &[]);
    ward.check_blocking_guards("w1", &[]);
    ward.nodes.get_mut("n1").unwrap().addresses.clear();
    ward.check_blocking_guards("n1", &[("Voter", "Set that host's `address`")]);
}

/// The nodes have no control plane label, and match no host of the inventory.
#[test]
fn etcd_only_node_is_no_worker() {
    let mut ward = NodeGuardFixture::new();
    for (name, address) in [("n1", "m1"), ("n2", "m2"), ("n3", "elsewhere")] {
        let node = ward.nodes.get_mut(name).unwrap();
        (node.control_plane, node.addresses) = (false, vec![address.into()]);
    }
    let role = [("node-role.kubernetes.io/etcd", "true")];
    ward.nodes.get_mut("n3").unwrap().labels = Some(role.into_iter().collect());
    ward.check_blocking_guards("n1", &[]);
    ward.check_blocking_guards("n3", &[]);
    ward.nodes.get_mut("n2").unwrap().cordoned = true;
    ward.check_blocking_guards("n1", &[("Voter", "The node runs m1")]);
    ward.nodes.get_mut("n2").unwrap().cordoned = false;
    ward.gone = vec!["m2"];
    ward.check_blocking_guards("n1", &[("Voter", "The node runs m1")]);
    ward.check_blocking_guards("n3", &[("Voter", "The node may run a voter")]);
    ward.check_blocking_guards("n2", &[]);
    ward.check_blocking_guards("w1", &[]);
}

/// A cordoned node may be about to be replaced. Its etcd member and API server still run, but must not count as
/// redundancy for the repair of another node.
/// Covers requirement E24 (tests/README.md).
#[test]
fn cordoned_node_adds_no_redundancy() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["n1", "n2"]);
    ward.check_blocking_guards("n2", &[]);
    ward.nodes.get_mut("n1").unwrap().cordoned = true;
    ward.check_blocking_guards("n2", &[("Voter", "1 of 3 voters would stay alive")]);
    ward.api_down = vec!["m3"];
    ward.check_blocking_guards(
        "n2",
        &[("ControlPlane", "its node is under maintenance"), ("Voter", "runs m2")],
    );
}

/// A node that is being replaced must not count as redundancy even if it is not reported as unhealthy: its kubelet may
/// come back before the machine is removed, or the node object may be deleted first.
/// Covers requirement E24 (tests/README.md).
#[test]
fn departing_ready_node_adds_no_redundancy() {
    let changes: [fn(&mut NodeGuardFixture); 3] = [
        |ward| ward.nodes.get_mut("n1").unwrap().cordoned = true,
        |ward| ward.nodes.get_mut("n1").unwrap().deleting = true,
        |ward| drop(ward.nodes.remove("n1")),
    ];
    for change in changes {
        let mut ward = NodeGuardFixture::new();
        ward.mark_not_ready(&["n2"]);
        change(&mut ward);
        ward.check_blocking_guards("n2", &[("Voter", "1 of 3 voters would stay alive")]);
    }
}

/// Covers requirements C13, E24 (tests/README.md).
#[test]
fn unlabelled_control_plane_is_protected() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["n1"]);
    ward.nodes.get_mut("n1").unwrap().control_plane = false;
    ward.api_down = vec!["m2", "m3"];
    ward.check_blocking_guards("n1", &[("ControlPlane", "no other API server is ready")]);
}

/// A lost etcd quorum must block node repairs even before a quorum alert fires.
/// Covers requirements C9, E9 (tests/README.md).
#[test]
fn quorum_loss_blocks_node_repair() {
    let mut ward = NodeGuardFixture::new();
    ward.mark_not_ready(&["w1"]);
    ward.gone = vec!["m2", "m3"];
    ward.check_blocking_guards("w1", &[("Etcd", "etcd must recover first")]);
}

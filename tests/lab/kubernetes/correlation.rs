//! Which repair comes first when quorum, node and API server alerts fire together.
//!
//! quorate only observes, so each situation stays as it was made. A line is printed for each.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate,
        LabWebhookBody, QuorateSetup, add_summary_note, eventually,
    },
    kubernetes::{
        nodes::{send_alert, without_tolerances},
        rbac::await_node_verdict,
    },
    steps::{CLUSTER, await_healthy_at_revision, cli_stdout, cluster_view, incidents, runs},
};

const NODES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "n6"];
/// The nodes of a second zone. They are few enough that the cluster can tolerate losing them all.
const SECOND_ZONE_NODES: &[&str] = &["n5", "n6"];
const QUORUM_ALERT: &str = "etcdInsufficientMembers";
const API_DOWN_ALERT: &str = "KubeAPIDown";

/// A test case: what fails, which alerts fire, and what quorate should decide.
#[derive(Default)]
struct CorrelationCase {
    name: &'static str,
    /// What to kill: etcd members, nodes (their kubelets), `api` or `controllers`.
    dead: &'static [&'static str],
    /// Nodes whose network is broken.
    unready: &'static [&'static str],
    /// A node that is deleted.
    deleted: Option<&'static str>,
    /// The alerts to send. A node's name stands for `KubeNodeNotReady` about that node.
    alerts: &'static [&'static str],
    /// A longer grace period, if the default is too short.
    grace: Option<&'static str>,
    /// The expected verdicts for etcd and for the API servers.
    verdicts: [&'static str; 2],
    /// The expected decision of each response: its reason, or the playbook that it would run.
    decided: &'static [(&'static str, &'static str)],
    /// Nodes, each with a substring that the reason for its verdict must contain.
    reasons: &'static [(&'static str, &'static str)],
}

fn start_in_observe_mode(setup: QuorateSetup, kubernetes: &LabKubernetes) -> LabQuorate {
    let mut setup = setup
        .set("/clusters/0/mode", json!("observe"))
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.kubeconfig()))
        .set("/clusters/0/hosts/h1/control_plane", json!(true));
    for n in 1..=NODES.len() {
        setup = setup
            .set(&format!("/clusters/0/hosts/h{n}/transport"), json!("local"))
            .set(&format!("/clusters/0/hosts/h{n}/provider_id"), json!(format!("lab://n{n}")));
    }
    let quorate = setup.start();
    await_healthy_at_revision(&quorate, 1);
    eventually(GENEROUS_TIMEOUT, "all nodes are ready", || {
        let view = cluster_view(&quorate);
        NODES.iter().all(|node| view["nodes"][node]["verdict"] == "ready")
    });
    quorate
}

impl CorrelationCase {
    fn set_components_working(&self, etcd: &LabEtcd, kubernetes: &mut LabKubernetes, works: bool) {
        let (nodes, others): (Vec<&str>, _) =
            self.dead.iter().partition(|one| one.starts_with('n'));
        if works {
            for one in &others {
                match *one {
                    "api" => kubernetes.api_server().start(),
                    "controllers" => kubernetes.controller_manager().start(),
                    member => etcd.start(member),
                }
            }
            etcd.wait_leader();
            kubernetes.await_api();
        }
        match self.deleted {
            Some(node) if works => kubernetes.add_nodes(&[node]),
            Some(node) => kubernetes.delete(&format!("/api/v1/nodes/{node}")),
            None => {}
        }
        for node in nodes {
            kubernetes.set_kubelet_running(node, works);
        }
        for node in self.unready {
            kubernetes.set_network_ready(node, works);
        }
        for one in others.into_iter().filter(|_| !works) {
            match one {
                "api" => kubernetes.api_server().kill9(),
                "controllers" => kubernetes.controller_manager().kill9(),
                member => etcd.kill9(member),
            }
        }
    }

    fn expectations_met(&self, quorate: &LabQuorate) -> bool {
        let (view, incidents) = (cluster_view(quorate), quorate.get("incidents").json());
        let is_decided = |(response, what): &(&str, &str)| {
            let mut all: Vec<_> = incidents["items"].as_array().unwrap().iter().collect();
            all.retain(|one| one["response"] == *response);
            all.sort_by_key(|one| one["id"].as_str());
            // A node's status may change only after its alert's grace period has passed. The first incident then closes
            // and another opens, so check the newest incident of each subject.
            let newest: BTreeMap<_, _> =
                all.iter().map(|one| (one["subject"].to_string(), *one)).collect();
            !newest.is_empty()
                && newest.values().all(|incident| {
                    let decision = &incident["decision"];
                    decision["reason"] == *what
                        || (*what == "deleted" && incident["outcome"] == "deleted")
                        || (decision["reason"] == "observe"
                            && decision["text"].to_string().contains(what))
                })
        };
        let is_told =
            |(node, why): &(&str, &str)| view["nodes"][node]["why"].to_string().contains(why);
        view["verdict"] == self.verdicts[0]
            && view["api"]["verdict"] == self.verdicts[1]
            && self.decided.iter().all(is_decided)
            && self.reasons.iter().all(is_told)
    }

    /// Sends the alerts, and waits until quorate reaches the expected verdicts and decisions.
    fn alert_and_await_decisions(&self, quorate: &LabQuorate) {
        let Self { name, alerts, verdicts: [of_etcd, of_api], decided, .. } = self;
        let began = Instant::now();
        for one in *alerts {
            send_alert(quorate, one);
        }
        eventually(GENEROUS_TIMEOUT, name, || self.expectations_met(quorate));
        // The diagnosis of a leaderless cluster changes nothing, so it runs even in `observe` mode.
        assert_eq!(runs(quorate).len(), usize::from(*of_etcd == "leaderless_alive"));
        if decided.contains(&("node-not-ready", "budget")) {
            let held = incidents(quorate, "node-not-ready").pop().unwrap();
            let why = cli_stdout(quorate, &["why", held["id"].as_str().unwrap()]);
            // `observe` mode refuses a manual run, so none is advised.
            assert!(why.contains("common cause") && !why.contains("quorate run "), "{why}");
        }
        let took = began.elapsed();
        let verdicts = format!("etcd {of_etcd}, API {of_api}, nodes {}", node_verdicts(quorate));
        add_summary_note(&format!(
            "{name} | {verdicts} | {} | {took:.0?}",
            self.decision_columns(quorate)
        ));
    }

    /// Two columns: what was decided and why, and what would be done.
    fn decision_columns(&self, quorate: &LabQuorate) -> String {
        let decisions = self.decided.iter().map(|(response, _)| {
            let decision = incidents(quorate, response).pop().unwrap()["decision"].take();
            format!("{response}: {} {}", decision["reason"], decision["text"])
        });
        // Playbook names contain a dash, and reasons do not.
        let playbooks =
            self.decided.iter().map(|(_, what)| *what).filter(|what| what.contains('-'));
        let playbooks = playbooks.collect::<Vec<_>>().join(", ");
        let actions = if playbooks.is_empty() { "nothing" } else { &playbooks };
        format!("{} | would run {actions}", decisions.collect::<Vec<_>>().join("; "))
    }
}

/// How many nodes have each verdict.
fn node_verdicts(quorate: &LabQuorate) -> String {
    let (view, mut counts) = (cluster_view(quorate), BTreeMap::<&str, usize>::new());
    for node in view["nodes"].as_object().into_iter().flat_map(|all| all.values()) {
        *counts.entry(node["verdict"].as_str().unwrap()).or_default() += 1;
    }
    let counts = counts.iter().map(|(verdict, count)| format!("{count} {verdict}"));
    counts.collect::<Vec<_>>().join(" + ")
}

fn run_correlation_cases(situations: &[CorrelationCase]) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    for node in SECOND_ZONE_NODES {
        let zone = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "b"}}});
        kubernetes.patch(&format!("/api/v1/nodes/{node}"), &zone);
    }
    for situation in situations {
        let setup = situation.grace.into_iter().fold(
            without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER)),
            QuorateSetup::with_grace_period,
        );
        let quorate = start_in_observe_mode(setup, &kubernetes);
        situation.set_components_working(&etcd, &mut kubernetes, false);
        situation.alert_and_await_decisions(&quorate);
        drop(quorate);
        situation.set_components_working(&etcd, &mut kubernetes, true);
    }
}

/// Covers requirements C9, E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn confirmed_quorum_loss_takes_priority() {
    let etcd_first = &[
        ("etcd-quorum-lost", "etcd-start-members"),
        ("api-server-down", "inhibited"),
        ("node-not-ready", "inhibited"),
    ];
    run_correlation_cases(&[
        CorrelationCase {
            name: "one member and the kubelet beside it die",
            dead: &["m3", "n3"],
            alerts: &[QUORUM_ALERT, "n3"],
            verdicts: ["degraded", "up"],
            decided: &[
                ("etcd-quorum-lost", "not_confirmed"),
                ("node-not-ready", "node-restart-kubelet"),
            ],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "one member ends",
            dead: &["m3"],
            alerts: &[QUORUM_ALERT, "etcdMembersDown"],
            verdicts: ["degraded", "up"],
            decided: &[
                ("etcd-quorum-lost", "not_confirmed"),
                ("etcd-member-down", "etcd-start-members"),
            ],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "two members and the kubelets beside them die",
            dead: &["m2", "m3", "n2", "n3"],
            alerts: &[QUORUM_ALERT, API_DOWN_ALERT, "n2", "n3"],
            verdicts: ["lost", "down"],
            decided: etcd_first,
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "two members die, and a worker is said to be away",
            dead: &["m2", "m3"],
            alerts: &[QUORUM_ALERT, API_DOWN_ALERT, "n4"],
            verdicts: ["lost", "down"],
            decided: etcd_first,
            ..CorrelationCase::default()
        },
    ]);
}

/// Covers requirements C4, C9, C14, E24 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn node_and_api_failures_are_distinguished() {
    run_correlation_cases(&[
        CorrelationCase {
            name: "one kubelet dies",
            dead: &["n4"],
            alerts: &["n4"],
            verdicts: ["healthy", "up"],
            decided: &[("node-not-ready", "node-restart-kubelet")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "the network of half the nodes breaks",
            unready: &["n2", "n3", "n4"],
            alerts: &["n2", "n3", "n4"],
            verdicts: ["healthy", "up"],
            decided: &[("network-down", "network-restart"), ("node-not-ready", "budget")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "the API server dies, and an alert about a node is frozen",
            dead: &["api"],
            alerts: &[API_DOWN_ALERT, "n4"],
            verdicts: ["healthy", "down"],
            decided: &[("api-server-down", "api-server-restart"), ("node-not-ready", "inhibited")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "the kubelets of one zone die",
            dead: SECOND_ZONE_NODES,
            alerts: SECOND_ZONE_NODES,
            verdicts: ["healthy", "up"],
            decided: &[("node-not-ready", "budget")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "all kubelets die",
            dead: &NODES,
            alerts: &NODES,
            verdicts: ["healthy", "up"],
            decided: &[("network-down", "not_confirmed"), ("node-not-ready", "budget")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "a node is deleted, and its alert fires on",
            deleted: Some("n4"),
            alerts: &["n4"],
            verdicts: ["healthy", "up"],
            decided: &[("node-not-ready", "deleted")],
            ..CorrelationCase::default()
        },
        CorrelationCase {
            name: "a kubelet dies, and no controller-manager is there to say so",
            dead: &["controllers", "n4"],
            alerts: &["n4"],
            // Only the node's lease shows the failure, and leases are probed only while an incident is open. A long
            // grace period keeps the incident open.
            grace: Some("{for: 5m, samples: 2, max_gap: 9s}"),
            verdicts: ["healthy", "up"],
            decided: &[("node-not-ready", "grace")],
            reasons: &[("n4", "check the controller-manager"), ("n3", "the kubelet reports Ready")],
            ..CorrelationCase::default()
        },
    ]);
}

/// Covers requirements C9, E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn leaderless_etcd_inhibits_other_repairs() {
    let test = "kubernetes::correlation::leaderless_etcd_inhibits_other_repairs";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
        let quorate = start_in_observe_mode(
            without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER)),
            &kubernetes,
        );
        (1..=3).for_each(|n| hosts.cut_peer_port(n));
        let situation = CorrelationCase {
            name: "the peer ports are closed, and a worker is said to be away",
            alerts: &["etcdNoLeader", API_DOWN_ALERT, "n4"],
            verdicts: ["leaderless_alive", "down"],
            decided: &[
                ("etcd-leaderless", "cooldown"),
                ("api-server-down", "inhibited"),
                ("node-not-ready", "inhibited"),
            ],
            ..CorrelationCase::default()
        };
        situation.alert_and_await_decisions(&quorate);
    });
}

/// Covers requirements C4, E24 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn flapping_node_is_one_unconfirmed_incident() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    let quorate = without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER))
        .with_grace_period("{for: 45s, samples: 15, max_gap: 15s}")
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.kubeconfig()))
        .start();
    await_node_verdict(&quorate, "n3", "ready");
    send_alert(&quorate, "n3");
    let other = LabWebhookBody::firing("KubeNodeUnreachable", "2026-11-21T03:33:52.24Z");
    assert_eq!(
        quorate.post_webhook(&other.label("cluster", CLUSTER).label("node", "n3")).code,
        200
    );
    let began = Instant::now();
    while began.elapsed() < Duration::from_mins(1) {
        for (works, verdict) in [(false, "not_ready"), (true, "ready")] {
            kubernetes.set_network_ready("n3", works);
            await_node_verdict(&quorate, "n3", verdict);
        }
    }
    let [incident] = incidents(&quorate, "node-not-ready").try_into().unwrap();
    let mut events = incident["timeline"].as_array().unwrap().iter();
    assert!(
        !events.any(|event| event["text"].as_str().unwrap().starts_with("confirmed")),
        "{incident:#}"
    );
    assert!(runs(&quorate).is_empty());
}

/// After quorum returns, node repairs are held back for a quarantine period. Quorum is lost again during that period,
/// and quorate is killed at each transition. The node repair must wait a full period after the second recovery.
/// Covers requirements C9, E9, E22 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn quarantine_persists_and_resets_on_loss() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    let setup = without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER))
        .edit_rules("responses", |text| text.replace("at_least: 2m", "at_least: 45s"));
    let mut quorate = start_in_observe_mode(setup, &kubernetes);
    kubernetes.set_kubelet_running("n4", false);
    await_node_verdict(&quorate, "n4", "unreachable");
    let newest =
        |quorate: &LabQuorate, response| incidents(quorate, response).pop().unwrap_or_default();
    let mut back = Instant::now();
    for _ in 0..2 {
        for member in ["m2", "m3"] {
            etcd.kill9(member);
        }
        send_alert(&quorate, QUORUM_ALERT);
        eventually(GENEROUS_TIMEOUT, "the loss is confirmed", || {
            newest(&quorate, "etcd-quorum-lost")["decision"]["reason"] == "observe"
        });
        send_alert(&quorate, "n4");
        quorate.kill9();
        for member in ["m2", "m3"] {
            etcd.start(member);
        }
        kubernetes.await_api();
        back = Instant::now();
        quorate.start();
        eventually(GENEROUS_TIMEOUT, "the quarantine begins", || {
            newest(&quorate, "etcd-quorum-lost")["phase"] == "quarantine"
        });
        quorate.kill9();
        quorate.start();
    }
    eventually(GENEROUS_TIMEOUT, "n4 would be repaired", || {
        newest(&quorate, "node-not-ready")["decision"]["reason"] == "observe"
    });
    assert!(back.elapsed() >= Duration::from_secs(45), "{:?}", back.elapsed());
    let incident = newest(&quorate, "etcd-quorum-lost");
    assert!(incident["timeline"].to_string().contains("lease_fresh"), "{incident:#}");
}

/// The clocks of two nodes are decades off in opposite directions, and a whole zone is down at the same time. quorate
/// must judge a node's lease as fresh only if it changes, whatever time it shows.
/// Covers requirements E9, E24 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn skew_and_zone_outage_are_isolated() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    kubernetes.add_nodes(&["n7", "n8", "n9", "w1", "w2", "w3", "w4"]);
    for node in SECOND_ZONE_NODES {
        let zone = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "b"}}});
        kubernetes.patch(&format!("/api/v1/nodes/{node}"), &zone);
    }
    let quorate = start_in_observe_mode(
        without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER)),
        &kubernetes,
    );
    for node in ["n2", "n3", "n4", "n5", "n6"] {
        kubernetes.set_kubelet_running(node, false);
    }
    await_node_verdict(&quorate, "n4", "unreachable");
    let renew = |node: &str, year: u16, nth: u32| {
        let lease =
            format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
        let at = format!("{year}-01-01T00:00:00.{:06}Z", 999_999 - nth);
        kubernetes.patch(&lease, &json!({"spec": {"renewTime": at}}));
    };
    renew("n4", 2099, 0);
    for node in ["n2", "n3", "n4", "n5", "n6"] {
        send_alert(&quorate, node);
    }
    let (began, mut nth) = (Instant::now(), 0);
    let reasons = || {
        let all = incidents(&quorate, "node-not-ready");
        ["n2", "n3", "n4", "n5", "n6"].map(|node| {
            let of = all.iter().rfind(|one| one["subject"].to_string().contains(node));
            of.map_or_default(|one| one["decision"]["reason"].clone())
        })
    };
    eventually(GENEROUS_TIMEOUT, "only n4 would be repaired", || {
        nth += 1;
        renew("n2", 2001, nth);
        renew("n3", 2099, nth);
        let reasons = reasons();
        assert!(!reasons[..2].contains(&json!("observe")), "{reasons:?}");
        began.elapsed() > Duration::from_secs(30) && reasons[2..] == ["observe", "budget", "budget"]
    });
}

//! Alerts about quorum, nodes and API servers at once, on a real control plane: what would be done first.
//!
//! quorate only observes, so each situation stays as it was made. A line is printed for each.

use std::{collections::BTreeMap, time::Instant};

use serde_json::json;

use crate::{
    harness::{Etcd, GENEROUS, Kubernetes, Layout, Quorate, Setup, eventually, tell},
    nodes::{alert, prompt},
    story::{CLUSTER, await_seen, cluster, runs},
};

const NODES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "n6"];
const QUORUM: &str = "etcdInsufficientMembers";
const API: &str = "KubeAPIDown";

/// What ends, what Prometheus says of it, and what quorate makes of that.
#[derive(Default)]
struct Situation {
    name: &'static str,
    /// Members, the kubelets of nodes, or `api`.
    dead: &'static [&'static str],
    /// Nodes whose network is broken.
    unready: &'static [&'static str],
    /// Alerts by name; that of a node stands for `KubeNodeNotReady` about it.
    alerts: &'static [&'static str],
    /// Of etcd and of the API servers.
    verdicts: [&'static str; 2],
    /// Responses, each with its reason or with the playbook that it would run.
    decided: &'static [(&'static str, &'static str)],
}

fn observer(etcd: &Etcd, kubernetes: &Kubernetes) -> Quorate {
    let mut setup = prompt(Setup::of(etcd, CLUSTER))
        .set("/clusters/0/mode", json!("observe"))
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.kubeconfig()))
        .set("/clusters/0/hosts/h1/control_plane", json!(true))
        .set("/clusters/0/hosts/h4/transport", json!("local"));
    for n in 1..=4 {
        setup =
            setup.set(&format!("/clusters/0/hosts/h{n}/provider_id"), json!(format!("lab://n{n}")));
    }
    let quorate = setup.start();
    await_seen(&quorate, 1);
    eventually(GENEROUS, "all nodes are ready", || {
        let view = cluster(&quorate);
        NODES.iter().all(|node| view["nodes"][node]["verdict"] == "ready")
    });
    quorate
}

impl Situation {
    fn set(&self, etcd: &Etcd, kubernetes: &mut Kubernetes, works: bool) {
        let (nodes, others): (Vec<&str>, _) =
            self.dead.iter().partition(|one| one.starts_with('n'));
        if works {
            for one in &others {
                if *one == "api" { kubernetes.api_server().start() } else { etcd.start(one) }
            }
            etcd.wait_leader();
            kubernetes.await_api();
        }
        for node in nodes {
            kubernetes.set_kubelet(node, works);
        }
        for node in self.unready {
            kubernetes.set_network(node, works);
        }
        for one in others.into_iter().filter(|_| !works) {
            if one == "api" { kubernetes.api_server().kill9() } else { etcd.kill9(one) }
        }
    }

    fn is_met(&self, quorate: &Quorate) -> bool {
        let (view, incidents) = (cluster(quorate), quorate.get("incidents").json());
        let is_decided = |(response, what): &(&str, &str)| {
            let mut all: Vec<_> = incidents["items"].as_array().unwrap().iter().collect();
            all.retain(|one| one["response"] == *response);
            all.sort_by_key(|one| one["id"].as_str());
            // An alert may be a whole grace ahead of Kubernetes: that incident closes, and the next one counts.
            let newest: BTreeMap<_, _> =
                all.iter().map(|one| (one["subject"].to_string(), &one["decision"])).collect();
            !newest.is_empty()
                && newest.values().all(|decision| {
                    decision["reason"] == *what
                        || (decision["reason"] == "observe"
                            && decision["text"].to_string().contains(what))
                })
        };
        view["verdict"] == self.verdicts[0]
            && view["api"]["verdict"] == self.verdicts[1]
            && self.decided.iter().all(is_decided)
    }
}

fn check(situations: &[Situation]) {
    let etcd = Layout::of(3).start();
    let mut kubernetes = Kubernetes::on(&etcd, &NODES);
    for situation in situations {
        let Situation { name, alerts, verdicts: [of_etcd, of_api], decided, .. } = situation;
        let (quorate, began) = (observer(&etcd, &kubernetes), Instant::now());
        situation.set(&etcd, &mut kubernetes, false);
        for one in *alerts {
            alert(&quorate, one);
        }
        eventually(GENEROUS, name, || situation.is_met(&quorate));
        assert!(runs(&quorate).is_empty());
        tell(&format!(
            "{name} | etcd {of_etcd}, API {of_api} | {decided:?} | {:.0?}",
            began.elapsed()
        ));
        drop(quorate);
        situation.set(&etcd, &mut kubernetes, true);
    }
}

/// Rows: C9, E9.
#[test]
fn with_alerts_about_the_quorum_etcd_goes_first_where_it_is_to_blame() {
    let etcd_first = &[
        ("etcd-quorum-lost", "etcd-start-members"),
        ("api-server-down", "inhibited"),
        ("node-not-ready", "inhibited"),
    ];
    check(&[
        Situation {
            name: "one member and the kubelet beside it die",
            dead: &["m3", "n3"],
            alerts: &[QUORUM, "n3"],
            verdicts: ["degraded", "up"],
            decided: &[
                ("etcd-quorum-lost", "not_confirmed"),
                ("node-not-ready", "node-restart-kubelet"),
            ],
            ..Situation::default()
        },
        Situation {
            name: "one member ends",
            dead: &["m3"],
            alerts: &[QUORUM, "etcdMembersDown"],
            verdicts: ["degraded", "up"],
            decided: &[
                ("etcd-quorum-lost", "not_confirmed"),
                ("etcd-member-down", "etcd-start-members"),
            ],
            ..Situation::default()
        },
        Situation {
            name: "two members and the kubelets beside them die",
            dead: &["m2", "m3", "n2", "n3"],
            alerts: &[QUORUM, API, "n2", "n3"],
            verdicts: ["lost", "down"],
            decided: etcd_first,
            ..Situation::default()
        },
        Situation {
            name: "two members die, and a worker is said to be away",
            dead: &["m2", "m3"],
            alerts: &[QUORUM, API, "n4"],
            verdicts: ["lost", "down"],
            decided: etcd_first,
            ..Situation::default()
        },
    ]);
}

/// Rows: C4, C9, C14, E24.
#[test]
fn without_them_one_node_is_told_from_many_and_from_the_api() {
    check(&[
        Situation {
            name: "one kubelet dies",
            dead: &["n4"],
            alerts: &["n4"],
            verdicts: ["healthy", "up"],
            decided: &[("node-not-ready", "node-restart-kubelet")],
            ..Situation::default()
        },
        Situation {
            name: "the network of half the nodes breaks",
            unready: &["n2", "n3", "n4"],
            alerts: &["n2", "n3", "n4"],
            verdicts: ["healthy", "up"],
            decided: &[("network-down", "network-restart"), ("node-not-ready", "budget")],
            ..Situation::default()
        },
        Situation {
            name: "the API server dies, and an alert about a node is frozen",
            dead: &["api"],
            alerts: &[API, "n4"],
            verdicts: ["healthy", "down"],
            decided: &[("api-server-down", "api-server-restart"), ("node-not-ready", "inhibited")],
            ..Situation::default()
        },
    ]);
}

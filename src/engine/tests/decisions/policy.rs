//! A cluster's `policy`, and the table that `quorate policy` prints for it.

use std::sync::Arc;

use proptest::{prelude::*, sample::select, test_runner::RngSeed};

use crate::{
    harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    cell::admit::policy::table::policy_rows,
    inventory::{Mode, PolicyEntry},
    node::labels::NodeLabels,
    rules::{
        entry,
        keys::forms::Form as _,
        response::NodeLimit,
        scenario::state::SimulatedChange,
        yaml::{documents, read::DiagnosticSink},
    },
    run::state::Run,
};
use quorate_sim::{
    FakeTarget, QuotaFullCause, SimulatedMachineState, SimulatedMemberState, SimulatedNodeState,
};

/// The policy of the manual's example.
const WEB_UNATTENDED: &str = "
- {nodes: role=database, mode: propose}
- {playbooks: [node-fence], nodes: pool=web, mode: auto}";

pub(crate) fn parse_policy(text: &str) -> Vec<PolicyEntry> {
    let mut sink = DiagnosticSink::new("policy", text);
    let policy = entry::POLICY.read(&documents(text).0[0].root, &mut sink).unwrap();
    let found = sink.finish();
    assert!(found.is_empty(), "{text}: {found:?}");
    policy
}

/// `n4` and `n5` are workers with power control, and `n4` has these labels.
fn cluster_with_labels(labels: &[(&str, &str)]) -> FakeTarget {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8"]);
    let target = target.with_control_planes(["h-m1", "h-m2"]).with_power(["n4", "n5"]);
    target.set_node_labels("n4", labels.iter().copied());
    target
}

async fn start(policy: &str, labels: &[(&str, &str)]) -> EngineHarness {
    let setup = HarnessConfig { policy: parse_policy(policy), ..HarnessConfig::new(Mode::Propose) };
    EngineHarness::start_probed(cluster_with_labels(labels), setup).await
}

async fn hang_node(bed: &EngineHarness, node: &str) {
    bed.target.set_machine_state(node, SimulatedMachineState::Hung);
    bed.send_alert("KubeNodeHeartbeatLost", &[("node", node)], true).await;
}

/// How the first run of a playbook starts. `Observe` if there is none within six minutes.
async fn observed_mode(bed: &EngineHarness, playbook: &str) -> Mode {
    for _ in 0..72 {
        bed.advance_secs(5).await;
        let runs = bed.runs().await;
        match runs.iter().find(|run| run.plan.playbook.as_str() == playbook) {
            Some(run) if run.is_awaiting_approval() => return Mode::Propose,
            Some(run) if run.finished.is_some() => {
                assert_eq!(
                    (run.state(), &run.approval),
                    ("succeeded", &None),
                    "{:?}",
                    run.finished
                );
                return Mode::Auto;
            }
            Some(_) | None => {}
        }
    }
    let runs = bed.runs().await;
    assert!(runs.iter().all(|run| run.plan.playbook.as_str() != playbook), "{playbook} hangs");
    Mode::Observe
}

#[tokio::test(start_paused = true)]
async fn first_matching_entry_decides() {
    for (labels, expected) in [
        (&[("pool", "web")][..], Mode::Auto),
        (&[("pool", "web"), ("role", "database")], Mode::Propose),
        (&[("pool", "batch")], Mode::Propose),
        (&[("pool", "web"), ("quorate.dev/repair", "false")], Mode::Observe),
    ] {
        let bed = start(WEB_UNATTENDED, labels).await;
        hang_node(&bed, "n4").await;
        assert_eq!(observed_mode(&bed, "node-fence").await, expected, "{labels:?}");
        assert_eq!(bed.target.effects().is_empty(), expected != Mode::Auto, "{labels:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn karpenter_node_asks_unless_policy_allows() {
    let managed = [("karpenter.sh/nodepool", "default")];
    for (policy, labels, expected) in [
        ("[]", &[][..], Mode::Auto),
        ("[]", &managed, Mode::Propose),
        ("[{playbooks: [node-restart-kubelet], mode: auto}]", &managed, Mode::Auto),
    ] {
        let setup =
            HarnessConfig { policy: parse_policy(policy), ..HarnessConfig::new(Mode::Auto) };
        let bed = EngineHarness::start_probed(cluster_with_labels(labels), setup).await;
        bed.target.set_node("n4", SimulatedNodeState::NotReady);
        bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
        assert_eq!(
            observed_mode(&bed, "node-restart-kubelet").await,
            expected,
            "{policy} {labels:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn manual_fencing_asks_despite_policy() {
    let bed = start(WEB_UNATTENDED, &[("pool", "web")]).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed.advance_secs(90).await;
    start_manual_run_with(&bed, "node-fence", &[("node", "n4")], &[]).await.unwrap();
    assert_eq!(observed_mode(&bed, "node-fence").await, Mode::Propose);
}

#[tokio::test(start_paused = true)]
async fn policy_keeps_the_circuit_breaker() {
    let mut setup = HarnessConfig::new(Mode::Propose);
    setup.policy = parse_policy("[{playbooks: [node-fence], mode: auto}]");
    setup.disruption_budget.per_hour = NodeLimit::Nodes(1);
    let bed = EngineHarness::start_probed(cluster_with_labels(&[]), setup).await;
    hang_node(&bed, "n4").await;
    assert_eq!(observed_mode(&bed, "node-fence").await, Mode::Auto);
    hang_node(&bed, "n5").await;
    let asks = async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
    bed.wait_until(600, "the second fencing asks", asks).await;
    assert_eq!(bed.target.effect_count("power.off"), 1);
}

#[tokio::test(start_paused = true)]
async fn policy_keeps_the_loss_budget() {
    let mut setup = HarnessConfig::with_small_loss_budget(Mode::Propose);
    setup.policy = parse_policy("[{playbooks: [etcd-rebuild-hosts], mode: auto}]");
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed.target.set_member_state("m1", SimulatedMemberState::Laggard(5));
    let why = bed.wait_for_approval_request().await.approval_request.unwrap().1.why().unwrap();
    assert!(why.starts_with("loss_budget: "), "{why}");
}

#[tokio::test(start_paused = true)]
async fn repair_that_is_off_yields_to_the_next() {
    let bed = start("[{playbooks: [node-fence], mode: observe}]", &[]).await;
    hang_node(&bed, "n4").await;
    let asks = async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
    bed.wait_until(1500, "another repair asks", asks).await;
    assert_eq!(bed.runs().await[0].plan.playbook.as_str(), "node-drain");
}

#[tokio::test(start_paused = true)]
async fn rungs_read_node_labels() {
    let mut files = shipped_rules();
    let (from, to) = ("cluster.has_power && ", r#"!("pinned" in nodes[subject.node].labels) && "#);
    assert!(files[1].1.contains(from));
    files[1].1 = files[1].1.replace(from, to);
    for (labels, expected) in [(&[("pinned", "")][..], Mode::Observe), (&[], Mode::Propose)] {
        let setup = HarnessConfig { rules: Some(files.clone()), ..HarnessConfig::new(Mode::Auto) };
        let bed = EngineHarness::start_probed(cluster_with_labels(labels), setup).await;
        hang_node(&bed, "n4").await;
        assert_eq!(observed_mode(&bed, "node-fence").await, expected);
    }
}

/// The playbooks of the property test, each with the response that starts it.
const REPAIRS: [(&str, &str); 5] = [
    ("node-fence", "node-not-ready"),
    ("node-restart-kubelet", "node-not-ready"),
    ("etcd-start-members", "etcd-quorum-lost"),
    ("etcd-defragment", "etcd-database-bloated"),
    ("etcd-free-space", "etcd-no-space"),
];

#[derive(Clone, Debug)]
struct Case {
    repair: (&'static str, &'static str),
    mode: Mode,
    policy: String,
    labels: Vec<(&'static str, &'static str)>,
    /// The mode of an override for the repair's response, and whether it names the playbook.
    overridden: Option<(&'static str, bool)>,
    is_on_pods: bool,
}

fn any_entry(own: &'static str) -> impl Strategy<Value = String> {
    let playbooks = select(vec![None, Some(own), Some(own), Some("node-reboot")]);
    let nodes = select(vec!["pool=web", "pool in (web, batch)", "role", "pool=web, !role"]);
    let mode = select(vec!["auto", "auto", "propose", "observe"]);
    (playbooks, prop::option::of(nodes), mode).prop_map(move |(playbook, nodes, mode)| {
        let playbook = playbook.or((mode == "auto").then_some(own));
        let playbook = playbook.map_or_default(|name| format!("playbooks: [{name}], "));
        let nodes = nodes.map_or_default(|selector| format!("nodes: '{selector}', "));
        format!("{{{playbook}{nodes}mode: {mode}}}")
    })
}

fn any_case() -> impl Strategy<Value = Case> {
    select(&REPAIRS[..]).prop_flat_map(|repair| {
        let mode =
            select(vec![Mode::Observe, Mode::Propose, Mode::Propose, Mode::Auto, Mode::Auto]);
        let entries = prop::collection::vec(any_entry(repair.0), 0..4);
        let pool = prop::option::of(select(vec![("pool", "web"), ("pool", "batch")]));
        let role = prop::option::of(Just(("role", "database")));
        let overridden = prop::option::of((select(vec!["auto", "propose"]), any::<bool>()));
        (mode, entries, (pool, role), overridden, any::<bool>()).prop_map(
            move |(mode, entries, (pool, role), overridden, is_on_pods)| Case {
                repair,
                mode,
                policy: format!("[{}]", entries.join(", ")),
                labels: pool.into_iter().chain(role).collect(),
                overridden,
                is_on_pods: is_on_pods
                    && ["etcd-defragment", "etcd-free-space"].contains(&repair.0),
            },
        )
    })
}

impl Case {
    async fn start(&self) -> EngineHarness {
        let (playbook, response) = self.repair;
        let rules = self.overridden.map(|(mode, is_named)| {
            // An override for the whole response would also cover a rebuild, which `check` refuses.
            let is_named = is_named || response == "etcd-quorum-lost";
            let playbook = if is_named { format!("playbook: {playbook}, ") } else { String::new() };
            let text = format!(
                "apiVersion: quorate/v1\nkind: Override\nmetadata: {{name: own, description: For a test.}}\n\
                 spec: {{response: {response}, {playbook}mode: {mode}}}\n"
            );
            shipped_rules().into_iter().chain([("own.yaml".into(), text)]).collect()
        });
        let (policy, on_pods) = (parse_policy(&self.policy), self.is_on_pods);
        let setup = HarnessConfig { policy, rules, on_pods, ..HarnessConfig::new(self.mode) };
        EngineHarness::start_probed(cluster_with_labels(&self.labels), setup).await
    }

    /// The mode in the first row that is for the repair and for `n4`.
    fn listed_mode(&self, bed: &EngineHarness) -> Mode {
        let (playbook, response) = self.repair;
        let labels: NodeLabels = self.labels.iter().copied().collect();
        let cluster = Arc::clone(&bed.clusters[0].0);
        let rows = policy_rows(&cluster, &bed.settings.rules, &bed.settings.catalogue);
        let row = rows.iter().find(|row| {
            row.playbook.as_str() == playbook
                && row.started_by.iter().any(|name| name == response)
                && row.nodes.as_ref().is_none_or(|selector| selector.matches(&labels))
        });
        row.unwrap_or_else(|| panic!("{playbook} is not in {rows:#?}")).mode
    }

    async fn cause_fault(&self, bed: &EngineHarness) {
        let fill = async |change: SimulatedChange| {
            bed.target.change(&change);
            bed.send_alert("etcdDatabaseQuotaLowSpace", &[], true).await;
        };
        match self.repair.0 {
            "node-fence" => hang_node(bed, "n4").await,
            "node-restart-kubelet" => {
                bed.target.set_node("n4", SimulatedNodeState::Dead);
                bed.send_alert("KubeNodeHeartbeatLost", &[("node", "n4")], true).await;
            }
            "etcd-start-members" => bed.stop_majority_and_alert().await,
            "etcd-defragment" => fill(SimulatedChange::NearlyFull(QuotaFullCause::Pages)).await,
            _ => fill(SimulatedChange::Full(QuotaFullCause::History)).await,
        }
    }
}

fn check_cases(cases: u32, seed: u64) {
    let config = ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        max_shrink_time: 60_000,
        ..ProptestConfig::default()
    };
    proptest!(config, |(case in any_case())| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let (listed, observed) = runtime.unwrap().block_on(async {
            let bed = case.start().await;
            case.cause_fault(&bed).await;
            (case.listed_mode(&bed), observed_mode(&bed, case.repair.0).await)
        });
        prop_assert_eq!(listed, observed);
    });
}

#[test]
fn table_agrees_with_runs() {
    check_cases(8, crate::test_seed::seed());
}

#[test]
#[ignore = "tier: full"]
fn table_agrees_with_runs_in_many_cases() {
    check_cases(300, 1_000_000 + crate::test_seed::seed());
}

//! How a run identifies its node.

use std::collections::BTreeMap;

use crate::harness::{
    EngineHarness, HarnessConfig, inlined_shipped_rules, sample_attribution, single_pass_rules,
    three_member_cluster,
};
use quorate_domain::{
    cell::commands::types::{ManualRunRequest, OperatorCommandError},
    incident::{IncidentOutcome, backoff::Ledger},
    inventory::Mode,
    rules::{action::ErrorKind, expr::Value},
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::{CommandError, OperatorCommand};
use quorate_sim::SimulatedNodeState;

/// Restarts something on the node's host, and waits for the node.
const RESTART_PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: restart, description: Restart what a node needs.}
spec:
  destroys: nothing
  params: {node: {type: node, required: true}}
  timeout: 10m
  steps:
    - name: restart
      host.run: {host: "${hosts.of_node(params.node)}", argv: [/srv/restart], changes: service}
    - name: ready
      wait: {until: 'nodes[params.node].ready', for: 10s, timeout: 3m, poll: 5s}
  verify: 'nodes[params.node].ready'
"#;

/// The shipped rules, with a ladder for nodes.
pub(crate) fn rules_with_node_ladder() -> Vec<(String, String)> {
    let mut files = inlined_shipped_rules();
    let (_, response) = files.iter_mut().find(|(name, _)| name.contains("node-not-ready")).unwrap();
    let (head, _) = response.split_once("  ladder:").unwrap();
    *response =
        format!("{head}  ladder: [{{playbook: restart, with: {{node: \"${{subject.node}}\"}}}}]\n");
    files.push(("restart.yaml".into(), RESTART_PLAYBOOK.into()));
    files
}

async fn start_harness() -> EngineHarness {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
    EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(rules_with_node_ladder()), ..HarnessConfig::new(Mode::Auto) },
    )
    .await
}

pub(crate) async fn start_manual_restart(
    bed: &EngineHarness,
    node: &str,
) -> Result<(), OperatorCommandError> {
    let by_hand = ManualRunRequest {
        cluster: "c1".into(),
        playbook: "restart".into(),
        params: BTreeMap::from([("node".to_owned(), Value::str(node))]),
        attribution: sample_attribution(),
        overrides: Vec::new(),
    };
    match bed.command(OperatorCommand::Run(Box::new(by_hand))).await {
        Ok(_) => Ok(()),
        Err(CommandError::Refused(error)) => Err(error),
        Err(other) => panic!("{other}"),
    }
}

pub(super) async fn wait_for_restart(bed: &EngineHarness) {
    let restarted = async |bed: &EngineHarness| bed.target.effect_count("host.run") > 0;
    bed.wait_until(600, "something is restarted", restarted).await;
}

/// Covers requirements C14, C(f) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn run_targets_host_and_awaits_ready() {
    let bed = start_harness().await;
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4"), ("instance", "10.0.0.7:8080")], true)
        .await;
    wait_for_restart(&bed).await;
    assert_eq!(bed.target.effects(), [("host.run".to_owned(), "h-n4".to_owned())]);
    bed.advance_secs(60).await;
    assert!(bed.runs().await[0].finished.is_none(), "a restart is no repair");
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!(run.finished.map(|(outcome, ..)| outcome), Some(Outcome::Succeeded));
    assert_eq!(&*run.plan.nodes["n4"], "uid-0");
}

/// Covers requirements C18, C(c) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn manual_repair_counts_in_node_ledger() {
    let bed = start_harness().await;
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(150).await;
    start_manual_restart(&bed, "n4").await.unwrap();
    wait_for_restart(&bed).await;
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.wait_until_finished_or_parked(60).await;
    let tried = bed.read_cluster_state(|state| {
        let of = state.ledgers.iter().map(|(of, ledger)| (of.to_string(), ledger.total_attempts()));
        of.collect::<Vec<_>>()
    });
    assert_eq!(tried.await, [("c1 node=\"n4\"".to_owned(), 1)]);
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    let cools =
        async |bed: &EngineHarness| bed.decision_reason("node-not-ready").await == "cooldown";
    bed.wait_until(180, "it keeps its distance", cools).await;
    let all = |ledgers: &Ledger| ledgers.total_attempts();
    assert_eq!(
        bed.read_cluster_state(move |state| state.ledgers.values().map(all).sum::<u64>()).await,
        1
    );
}

/// Covers requirements C15, C(l) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unknown_node_names_are_refused() {
    let bed = start_harness().await;
    for name in ["n9", "", "-n1", "n1 n2", "$(reboot)", "n1;reboot", "N1"] {
        let refused = start_manual_restart(&bed, name).await.unwrap_err().to_string();
        assert!(refused.contains("has not seen a node"), "{refused}");
    }
    bed.send_alert("KubeNodeNotReady", &[("node", "n1;reboot")], true).await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty() && bed.target.calls().is_empty());
}

/// Covers requirement E23 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn replaced_or_deleted_node_cancels_run() {
    for (is_deleted, said) in [(false, "n4 was replaced by another"), (true, "deleted")] {
        let bed = start_harness().await;
        bed.target.set_node("n4", SimulatedNodeState::NotReady);
        bed.advance_secs(150).await;
        start_manual_restart(&bed, "n4").await.unwrap();
        wait_for_restart(&bed).await;
        if is_deleted {
            bed.target.delete_node("n4");
        } else {
            bed.target.replace_node("n4");
        }
        let run = bed.wait_until_finished_or_parked(30).await;
        let (outcome, failure, ..) = run.finished.unwrap();
        assert_eq!(outcome, Outcome::Cancelled);
        assert!(failure.as_ref().unwrap().message.contains(said), "{failure:?}");
    }
}

/// Covers requirements C14, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn mass_node_failure_repairs_network() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().nodes(["n1", "n2", "n3", "n4"]),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    for node in ["n2", "n3", "n4"] {
        bed.target.set_node(node, SimulatedNodeState::NotReady);
        bed.send_alert("KubeNodeNotReady", &[("node", node)], true).await;
    }
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(run.finished.map(|end| end.0), Some(Outcome::Succeeded));
    let done: Vec<String> = bed.target.effects().into_iter().map(|effect| effect.0).collect();
    assert_eq!(done, ["kubernetes.rollout_restart"], "the plugin helped: kube-proxy is left alone");
}

/// Covers requirements C8, C10, C12, C14 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn restart_then_drain_is_one_attempt() {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
    let target = target.fail_from_nth_call("host.service.restart", 1, ErrorKind::Tool);
    let setup =
        HarnessConfig { rules: Some(single_pass_rules()), ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    // The request to reboot the node comes second, and expires.
    bed.wait_until(1500, "it asks", async |bed| {
        bed.runs().await.get(2).is_some_and(Run::is_awaiting_approval)
    })
    .await;
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
    bed.approve(&bed.runs().await[2], None).await.unwrap();
    bed.advance_secs(120).await;
    let ends: Vec<_> = bed.runs().await.into_iter().map(|run| run.finished.unwrap().0).collect();
    assert_eq!(ends, [Outcome::Undone, Outcome::Cancelled, Outcome::Succeeded]);
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"]);
    let ledger =
        bed.read_cluster_state(|state| state.ledgers.values().next().cloned()).await.unwrap();
    assert_eq!((ledger.total_attempts(), ledger.last_success().is_some()), (1, true));
}

/// Covers requirement C14 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn kubelet_restarts_exactly_when_grace_ends() {
    let rules = inlined_shipped_rules()
        .into_iter()
        .map(|(name, text)| (name, text.replace("{for: 2m,", "{for: 121s,")));
    let setup = HarnessConfig { rules: Some(rules.collect()), ..HarnessConfig::new(Mode::Auto) };
    let bed =
        EngineHarness::start_probed(three_member_cluster().nodes(["n1", "n2", "n3", "n4"]), setup)
            .await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.advance_secs(300).await;
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    for (seconds, restarts) in [(120, 0), (2, 1)] {
        bed.advance_secs(seconds).await;
        assert_eq!(bed.target.effect_count("host.service.restart"), restarts);
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_node_closes_its_incidents() {
    for alert in ["KubeNodeNotReady", "KubeNodeJoinFailed"] {
        let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
        let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Propose)).await;
        bed.target.set_node("n4", SimulatedNodeState::NotReady);
        bed.send_alert(alert, &[("node", "n4")], true).await;
        bed.wait_for_approval_request().await;
        bed.target.delete_node("n4");
        bed.advance_secs(300).await;
        assert_eq!(
            bed.first_incident_outcome().await.map(IncidentOutcome::label),
            Some("deleted"),
            "{alert}"
        );
        let bed = bed.crash_and_restart().await;
        bed.advance_secs(60).await;
        assert_eq!(bed.incidents().await.len(), 1, "the alert still fires, but opens no incident");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_rung_is_counted_immediately() {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
    let target = target.fail_from_nth_call("host.service.restart", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    let (outcome, ..) = bed.wait_until_finished_or_parked(600).await.finished.unwrap();
    bed.advance_secs(1).await;
    let (page, outcome) = (bed.metrics.render(), outcome.label());
    let labels = format!(r#"{{cluster="c1",playbook="node-restart-kubelet",outcome="{outcome}"}}"#);
    assert!(page.contains(&format!("quorate_runs_finished_total{labels} 1\n")), "no {labels}");
    assert!(
        !page.contains(&format!("quorate_repair_attempts_total{labels} 1")),
        "the next rung is due"
    );
}

//! Custom playbooks that were valid for commit 35097a75 still load. Those that are unsafe do not run.

use crate::{
    crash::termination::setup_with_steps,
    harness::{EngineHarness, HarnessConfig, inlined_shipped_rules, three_member_cluster},
};
use quorate_domain::{inventory::Mode, rules::playbook::model::ApprovalSection};

/// The shipped rules in mode `propose`, with an edit to the rebuild playbook.
fn setup_with_edited_rebuild(edit: impl Fn(&str) -> String) -> HarnessConfig {
    let mut files = inlined_shipped_rules();
    let (_, text) = files.iter_mut().find(|(name, _)| name.contains("rebuild-hosts")).unwrap();
    let new = edit(text);
    assert_ne!(new, *text);
    *text = new;
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Propose) }
}

async fn assert_refused(setup: HarnessConfig, code: &str) {
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed.wait_for_decision_reason(300, "no_playbook").await;
    let incidents = format!("{:?}", bed.incidents().await);
    assert!(incidents.contains(code), "{incidents}");
    assert!(bed.runs().await.is_empty());
}

async fn assert_rebuilds(setup: HarnessConfig) {
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    let run = bed.wait_for_approval_request().await;
    let (_, request) = run.approval_request.as_ref().unwrap();
    assert_eq!(
        request.show,
        [ApprovalSection::Evidence, ApprovalSection::Loss, ApprovalSection::Commands]
    );
    assert!(request.loss.is_some());
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn fence_without_undo_is_refused() {
    let steps = "    - {name: ask, approve: {show: []}}\n    - {name: stop, host.service.stop: {member: m1}}\n";
    assert_refused(setup_with_steps(steps), "Q217").await;
}

#[tokio::test(start_paused = true)]
async fn undeclared_restore_is_refused() {
    assert_refused(
        setup_with_edited_rebuild(|text| text.replace("destroys: data", "destroys: member")),
        "Q216",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn missing_irreversible_step_is_refused() {
    let mut setup = setup_with_steps("    - {name: probe, etcd.assess: {}}\n");
    let (_, text) = &mut setup.rules.as_mut().unwrap()[2];
    *text = text.replace("destroys: nothing", "destroys: data");
    assert_refused(setup, "Q218").await;
}

#[tokio::test(start_paused = true)]
async fn playbook_without_verify_runs() {
    assert_rebuilds(setup_with_edited_rebuild(|text| {
        text.split_once("\n  verify:").unwrap().0.to_owned()
    }))
    .await;
}

#[tokio::test(start_paused = true)]
async fn approval_of_data_loss_shows_everything() {
    assert_rebuilds(setup_with_edited_rebuild(|text| {
        text.replace("[evidence, loss, commands]", "[evidence]")
    }))
    .await;
}

#[tokio::test(start_paused = true)]
async fn chosen_survivor_has_its_loss() {
    let ask = "    - name: ask\n";
    let that = "chosen.loss.lower == 0 && chosen.last_seen.revision == 100";
    let step = format!("    - {{name: old, expect: {{that: '{that}', message: wrong}}}}\n{ask}");
    assert_rebuilds(setup_with_edited_rebuild(|text| text.replace(ask, &step))).await;
}

#[tokio::test(start_paused = true)]
async fn circular_inhibition_loads() {
    let mut files = inlined_shipped_rules();
    let (_, text) = files.iter_mut().find(|(name, _)| name.contains("quorum-lost")).unwrap();
    *text = text.replace("inhibits: [", "inhibits: [etcd-quorum-lost, ");
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    bed.lose_majority().await;
    bed.wait_for_decision_reason(300, "inhibited").await;
}

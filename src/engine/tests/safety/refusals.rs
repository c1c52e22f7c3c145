//! One test for each safety check, in which that check stops a run. The playbooks have no `require` step unless a test
//! says otherwise.
//!
//! The model has no disks, so `tests/lab/membership/disks.rs` tests `enough-space` and `joiner-fits`.
//! `rebuild::roll_back_to_backup` tests `planned-stop` and `state-kept`.

use super::{five_member_cluster, lose_three_members, setup_of_five};
use crate::{
    crash::termination::setup_with_steps,
    harness::{
        EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, three_member_cluster,
    },
    playbooks::manual_runs::start_manual_run_with,
    properties::probe_cluster_now,
    rebuild::{
        abandoned::perform_action, early_refusal::setup_with_waits_before,
        uncertain_members::wait_for_step_done,
    },
};
use quorate_domain::{inventory::Mode, rules::expr::Value, run::state::Run, safety::Check};
use quorate_sim::{FakeTarget, SimulatedMemberState, SimulatedNodeState};

const UNFENCED_REBUILD_PLAYBOOK: &str =
    include_str!("../../../../tests/fixtures/unfenced-rebuild.yaml");

/// The shipped rules, with a short wait before each step in `pauses`, and every `require` step replaced by one that
/// only records a note.
fn setup_without_require_steps(pauses: &[&str]) -> HarnessConfig {
    let mut setup = setup_with_waits_before(pauses, Mode::Auto);
    for (_, text) in setup.rules.iter_mut().flatten() {
        let lines = text.lines().map(|line| match line.split_once("require: ") {
            Some((indent, _)) if indent.trim().is_empty() => {
                format!("{indent}record: {{note: gone}}\n")
            }
            _ => format!("{line}\n"),
        });
        *text = lines.collect();
    }
    setup
}

/// The shipped rules with another `etcd-rebuild-hosts`.
fn rules_with_rebuild_playbook(playbook: &str) -> Vec<(String, String)> {
    let mut files = setup_with_steps("").rules.unwrap();
    files[2].1 = playbook.into();
    files
}

/// Runs these steps as a manual playbook, after `damage`.
async fn run_manual_steps(
    target: FakeTarget,
    damage: impl FnOnce(&FakeTarget),
    steps: &[&str],
) -> EngineHarness {
    let mut files = inlined_shipped_rules();
    let head = "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: mine, description: Mine.}";
    let steps = steps.join(", ");
    files.push((
        "mine.yaml".into(),
        format!("{head}\nspec: {{destroys: nothing, params: {{node: {{type: node}}}}, steps: [{APPROVAL_STEP}, {steps}]}}"),
    ));
    let bed = EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    damage(&bed.target);
    bed.advance_secs(60).await;
    let node = bed.target.has_nodes().then_some(("node", "n3"));
    start_manual_run_with(&bed, "mine", node.as_slice(), &[]).await.unwrap();
    bed
}

const APPROVAL_STEP: &str = "{name: ask, approve: {show: [evidence]}}";
const PAUSE_STEP: &str = "{name: pause, wait: {until: 'true', for: 7s, timeout: 1m}}";
const STOP_STEP: &str =
    "{name: stop, host.service.stop: {member: m3}, undo: [{host.service.start: {member: m3}}]}";
const START_STEP: &str = "{name: start, host.service.start: {member: m3}}";
const ADD_LEARNER_STEP: &str = "{name: add, etcd.member_add_learner: {member: m3}, undo: [{etcd.member_remove: {id: '${self.output.id}'}}]}";
const REMOVE_M3_STEP: &str =
    "{name: remove, irreversible: true, etcd.member_remove: {id: '${etcd.members[\"m3\"].id}'}}";
const DISARM_CORRUPT_STEP: &str = "{name: disarm, etcd.disarm_alarm: {alarm: CORRUPT}}";

async fn approve_if_asked(bed: &EngineHarness) {
    let rests =
        |run: &Run| run.is_awaiting_approval() || run.finished.is_some() || run.parked.is_some();
    bed.wait_until(900, "the run asks or ends", async |bed| {
        bed.runs().await.first().is_some_and(rests)
    })
    .await;
    let run = bed.runs().await.swap_remove(0);
    if run.is_awaiting_approval() {
        bed.approve(&run, None).await.unwrap();
    }
}

/// Approves the run if it asks, and asserts that `check` then stops it.
async fn assert_refused_by(check: Check, bed: &EngineHarness) -> Run {
    approve_if_asked(bed).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    let end = format!("{:?} {:?}", run.finished, run.parked);
    assert!(end.contains(&format!("(safety check `{}`)", check.name())), "{end}");
    run
}

async fn assert_rolled_back(check: Check, bed: &EngineHarness) {
    let run = assert_refused_by(check, bed).await;
    assert!(run.point_of_no_return.is_none() && run.finished.is_some(), "{}", run.state());
    assert!(bed.target.is_member_running("m1"));
}

#[tokio::test(start_paused = true)]
async fn others_fenced_refuses_unfenced_rebuild() {
    let bed = EngineHarness::start_probed(
        five_member_cluster(),
        setup_of_five(rules_with_rebuild_playbook(UNFENCED_REBUILD_PLAYBOOK)),
    )
    .await;
    let before = bed.target.cluster_id_and_revision("m1");
    lose_three_members(&bed.target);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_rolled_back(Check::OthersFenced, &bed).await;
    assert_eq!(
        [bed.target.cluster_id_and_revision("m1"), bed.target.cluster_id_and_revision("m2")],
        [before.clone(), before]
    );
}

#[tokio::test(start_paused = true)]
async fn others_fenced_ignores_attestation_of_running_member() {
    let bed = EngineHarness::start_probed(
        five_member_cluster(),
        setup_of_five(rules_with_rebuild_playbook(UNFENCED_REBUILD_PLAYBOOK)),
    )
    .await;
    lose_three_members(&bed.target);
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(11).await;
    bed.attest("m2", 3600).await.unwrap();
    bed.target.set_member_state("m2", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = assert_refused_by(Check::OthersFenced, &bed).await;
    assert!(format!("{:?}", run.finished).contains("m2 is not fenced: it is running"));
}

#[tokio::test(start_paused = true)]
async fn quorum_still_lost_refuses_restore_beside_a_survivor() {
    let bed = run_manual_steps(
        three_member_cluster(),
        |_| {},
        &["{name: lost, require: quorum-still-lost}"],
    )
    .await;
    assert_rolled_back(Check::QuorumStillLost, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn start_is_final_refuses_early_start() {
    let mut setup = setup_without_require_steps(&[]);
    let early = "    - {name: early, host.service.start: {member: '${chosen.member}', masked: unmask}}\n    - name: start\n";
    let text = &mut setup.rules.as_mut().unwrap()[2].1;
    *text = text.replace("    - name: start\n", early);
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    assert_rolled_back(Check::StartIsFinal, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn force_refused_if_majority_may_return() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_without_require_steps(&[])).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.advance_secs(60).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 3600).await.unwrap();
    }
    probe_cluster_now(&bed).await;
    start_manual_run_with(&bed, "etcd-force-new-cluster", &[], &[]).await.unwrap();
    assert_rolled_back(Check::ForceIsSafe, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn logs_unchanged_refuses_later_writes() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_without_require_steps(&["hold"]))
            .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "unmoved").await;
    let target = bed.target.clone().revision(117);
    assert_rolled_back(Check::LogsUnchanged, &bed).await;
    assert_eq!(target.cluster_id_and_revision("m1").unwrap().1, 117);
}

#[tokio::test(start_paused = true)]
async fn data_accounted_for_refuses_unread_data() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_without_require_steps(&["fence"]),
    )
    .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "still_lost").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Old);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    assert_rolled_back(Check::DataAccountedFor, &bed).await;
    assert!(bed.target.cluster_id_and_revision("m3").is_some());
}

#[tokio::test(start_paused = true)]
async fn own_data_refuses_replaced_data() {
    let damage = |target: &FakeTarget| {
        target.set_member_state("m3", SimulatedMemberState::Stopped);
        target.fork_member_data("m3", 9000);
    };
    let bed = run_manual_steps(three_member_cluster(), damage, &[START_STEP]).await;
    assert_rolled_back(Check::OwnData, &bed).await;
    assert!(!bed.target.is_member_running("m3"));
}

#[tokio::test(start_paused = true)]
async fn members_agree_refuses_different_data() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_without_require_steps(&["compare"]),
    )
    .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "only_cluster").await;
    drop(bed.target.clone().diverged("m3"));
    assert_eq!(assert_refused_by(Check::MembersAgree, &bed).await.state(), "parked");
}

#[tokio::test(start_paused = true)]
async fn restartable_refuses_masked_member() {
    let bed =
        run_manual_steps(three_member_cluster(), |_| {}, &[PAUSE_STEP, STOP_STEP, START_STEP])
            .await;
    perform_action(&bed.target, "host.service.mask", &[("member", Value::str("m3"))]).await;
    assert_rolled_back(Check::Restartable, &bed).await;
    assert!(bed.target.is_member_running("m3"));
}

#[tokio::test(start_paused = true)]
async fn no_empty_bootstrap_refuses_to_stop_last_survivor() {
    let first = "    - {name: ask0, approve: {show: [evidence]}}\n    - {name: early, host.service.stop: {member: m1}, undo: [{host.service.start: {member: m1}}]}\n    - name: save\n";
    let rules = rules_with_rebuild_playbook(
        &UNFENCED_REBUILD_PLAYBOOK.replace("    - name: save\n", first),
    );
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig { rules: Some(rules), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    bed.lose_majority().await;
    assert_rolled_back(Check::NoEmptyBootstrap, &bed).await;
    assert_eq!(bed.target.effect_count("host.service.stop"), 0);
}

#[tokio::test(start_paused = true)]
async fn node_still_down_refuses_ready_node() {
    let delete =
        "{name: delete, irreversible: true, kubernetes.delete: {what: node, node: n3, uid: any}}";
    let ready = |target: &FakeTarget| target.set_node("n3", SimulatedNodeState::Ready);
    let bed =
        run_manual_steps(three_member_cluster().nodes(["n1", "n2", "n3"]), ready, &[delete]).await;
    assert_rolled_back(Check::NodeStillDown, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn quorum_preserved_refuses_needed_voter() {
    let bed = run_manual_steps(
        three_member_cluster(),
        |target| target.set_member_state("m2", SimulatedMemberState::Stopped),
        &[STOP_STEP],
    )
    .await;
    assert_rolled_back(Check::QuorumPreserved, &bed).await;
    assert!(bed.target.is_member_running("m3"));
}

#[tokio::test(start_paused = true)]
async fn not_a_voter_keeps_data_of_voter() {
    let away = "{name: away, irreversible: true, etcd.data_out: {member: m3, to: old}}";
    let bed = run_manual_steps(
        three_member_cluster(),
        |target| target.set_member_state("m3", SimulatedMemberState::Stopped),
        &[away],
    )
    .await;
    assert_rolled_back(Check::NotAVoter, &bed).await;
    assert!(bed.target.cluster_id_and_revision("m3").is_some());
}

#[tokio::test(start_paused = true)]
async fn single_cluster_refuses_to_stop_old_majority() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_without_require_steps(&["loss"]))
            .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "single").await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Old);
    }
    assert_refused_by(Check::SingleCluster, &bed).await;
    assert!(bed.target.is_member_running("m2") && bed.target.is_member_running("m3"));
}

#[tokio::test(start_paused = true)]
async fn no_force_flag_refuses_promotion() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().with_force_new_cluster("m3"),
        setup_without_require_steps(&[]),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    assert_refused_by(Check::NoForceFlag, &bed).await;
    assert_eq!(bed.target.effect_count("etcd.member_promote"), 0);
}

#[tokio::test(start_paused = true)]
async fn joiner_empty_refuses_member_with_data() {
    let bed = run_manual_steps(
        three_member_cluster(),
        |target| target.set_member_state("m3", SimulatedMemberState::LeftOut),
        &[ADD_LEARNER_STEP],
    )
    .await;
    assert_rolled_back(Check::JoinerEmpty, &bed).await;
    assert_eq!(bed.target.effect_count("etcd.member_add_learner"), 0);
}

#[tokio::test(start_paused = true)]
async fn hash_majority_keeps_voter_that_is_not_outvoted() {
    for corrupt in [&["m2"][..], &["m2", "m3"]] {
        let damage = |target: &FakeTarget| {
            for member in corrupt {
                target.corrupt_member(member);
            }
        };
        let bed = run_manual_steps(three_member_cluster(), damage, &[REMOVE_M3_STEP]).await;
        assert_rolled_back(Check::HashMajority, &bed).await;
        assert_eq!(bed.target.voters().len(), 3, "{corrupt:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn hash_majority_keeps_voter_without_hash() {
    let damage = |target: &FakeTarget| {
        target.corrupt_member("m3");
        target.set_member_state("m3", SimulatedMemberState::Stopped);
    };
    let bed = run_manual_steps(three_member_cluster(), damage, &[REMOVE_M3_STEP]).await;
    assert_rolled_back(Check::HashMajority, &bed).await;
    assert_eq!(bed.target.voters().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn no_corrupt_voter_keeps_alarm() {
    let bed = run_manual_steps(
        three_member_cluster(),
        |target| target.corrupt_member("m3"),
        &[DISARM_CORRUPT_STEP],
    )
    .await;
    assert_rolled_back(Check::NoCorruptVoter, &bed).await;
    assert!(!bed.target.write_as_client(1));
}

/// The new member would copy the corrupt leader, and the two would outvote the only good member.
#[tokio::test(start_paused = true)]
async fn no_corrupt_voter_refuses_join() {
    let damage = |target: &FakeTarget| {
        target.corrupt_member("m1");
        target.set_member_state("m3", SimulatedMemberState::LeftOut);
        target.set_member_state("m3", SimulatedMemberState::Gone);
    };
    let bed = run_manual_steps(three_member_cluster(), damage, &[ADD_LEARNER_STEP]).await;
    assert_rolled_back(Check::NoCorruptVoter, &bed).await;
    assert_eq!(bed.target.effect_count("etcd.member_add_learner"), 0);
}

#[tokio::test(start_paused = true)]
async fn cleanup_cannot_disarm_corrupt_alarm() {
    let step = "{name: claim, etcd.claim: {}, finally: [{etcd.disarm_alarm: {alarm: CORRUPT}}]}";
    let damage = |target: &FakeTarget| target.corrupt_member("m3");
    let bed = run_manual_steps(three_member_cluster(), damage, &[step]).await;
    approve_if_asked(&bed).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert!(format!("{:?}", run.parked).contains("Make it a step"), "{}", run.state());
    assert_eq!(bed.target.effect_count("etcd.disarm_alarm"), 0);
    assert!(!bed.target.write_as_client(1));
}

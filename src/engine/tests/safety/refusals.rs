//! One refusal for each check. The playbooks have no `require` step unless a test says otherwise.
//!
//! The model has no disks, so `tests/lab/membership/disks.rs` tests `enough-space` and `joiner-fits`.

use super::{five, lose_three, setup_of_five};
use crate::{
    crash::termination::small,
    harness::{QUORUM, Setup, TestBed, shipped, three},
    playbooks::manual_runs::run_with,
    properties::look_at,
    rebuild::{abandoned::act, early_refusal::waiting_before, uncertain_members::until_done},
};
use quorate_domain::{inventory::Mode, rules::expr::Value, run::state::Run, safety::Check};
use quorate_sim::{FakeTarget, NodeState, State};

const UNFENCED: &str = include_str!("../../../../tests/fixtures/unfenced-rebuild.yaml");

/// The shipped rules, with a pause before each of these steps and a note in place of each `require`.
fn unguarded(pauses: &[&str]) -> Setup {
    let mut setup = waiting_before(pauses, Mode::Auto);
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
fn rebuilding_by(playbook: &str) -> Vec<(String, String)> {
    let mut files = small("").rules.unwrap();
    files[2].1 = playbook.into();
    files
}

/// Runs these steps as a manual playbook, after `damage`.
async fn manual(target: FakeTarget, damage: impl FnOnce(&FakeTarget), steps: &[&str]) -> TestBed {
    let mut files = shipped();
    let head = "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: mine, description: Mine.}";
    let steps = steps.join(", ");
    files.push((
        "mine.yaml".into(),
        format!("{head}\nspec: {{destroys: nothing, params: {{node: {{type: node}}}}, steps: [{ASK}, {steps}]}}"),
    ));
    let bed = TestBed::seen(target, Setup { rules: Some(files), ..Setup::new(Mode::Auto) }).await;
    damage(&bed.target);
    bed.pass(60).await;
    let node = bed.target.has_nodes().then_some(("node", "n3"));
    run_with(&bed, "mine", node.as_slice(), &[]).await.unwrap();
    bed
}

const ASK: &str = "{name: ask, approve: {show: [evidence]}}";
const PAUSE: &str = "{name: pause, wait: {until: 'true', for: 7s, timeout: 1m}}";
const STOP: &str =
    "{name: stop, host.service.stop: {member: m3}, undo: [{host.service.start: {member: m3}}]}";
const START: &str = "{name: start, host.service.start: {member: m3}}";
const ADD: &str = "{name: add, etcd.member_add_learner: {member: m3}, undo: [{etcd.member_remove: {id: '${self.output.id}'}}]}";

/// Approves the run if it asks, and asserts that `check` then stops it.
async fn refused_by(check: Check, bed: &TestBed) -> Run {
    let rests = |run: &Run| run.is_asking() || run.finished.is_some() || run.parked.is_some();
    bed.until(900, "the run asks or ends", async |bed| bed.runs().await.first().is_some_and(rests))
        .await;
    let run = bed.runs().await.swap_remove(0);
    if run.is_asking() {
        bed.approve(&run, None).await.unwrap();
    }
    let run = bed.until_rest(900).await;
    let end = format!("{:?} {:?}", run.finished, run.parked);
    assert!(end.contains(&format!("(safety check `{}`)", check.name())), "{end}");
    run
}

async fn assert_rolled_back(check: Check, bed: &TestBed) {
    let run = refused_by(check, bed).await;
    assert!(run.past_return.is_none() && run.finished.is_some(), "{}", run.state());
    assert!(bed.target.runs("m1"));
}

#[tokio::test(start_paused = true)]
async fn others_fenced_refuses_unfenced_rebuild() {
    let bed = TestBed::seen(five(), setup_of_five(rebuilding_by(UNFENCED))).await;
    let before = bed.target.data("m1");
    lose_three(&bed.target);
    bed.alert(QUORUM, &[], true).await;
    assert_rolled_back(Check::OthersFenced, &bed).await;
    assert_eq!([bed.target.data("m1"), bed.target.data("m2")], [before.clone(), before]);
}

#[tokio::test(start_paused = true)]
async fn others_fenced_ignores_attestation_of_running_member() {
    let bed = TestBed::seen(five(), setup_of_five(rebuilding_by(UNFENCED))).await;
    lose_three(&bed.target);
    bed.target.set("m2", State::Stopped);
    bed.pass(11).await;
    bed.attest("m2", 3600).await.unwrap();
    bed.target.set("m2", State::Silent);
    bed.alert(QUORUM, &[], true).await;
    let run = refused_by(Check::OthersFenced, &bed).await;
    assert!(format!("{:?}", run.finished).contains("m2 is not fenced: it is running"));
}

#[tokio::test(start_paused = true)]
async fn quorum_still_lost_refuses_restore_beside_a_survivor() {
    let bed = manual(three(), |_| {}, &["{name: lost, require: quorum-still-lost}"]).await;
    assert_rolled_back(Check::QuorumStillLost, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn start_is_final_refuses_early_start() {
    let mut setup = unguarded(&[]);
    let early = "    - {name: early, host.service.start: {member: '${chosen.member}', masked: unmask}}\n    - name: start\n";
    let text = &mut setup.rules.as_mut().unwrap()[2].1;
    *text = text.replace("    - name: start\n", early);
    let bed = TestBed::seen(three(), setup).await;
    bed.lose_majority().await;
    assert_rolled_back(Check::StartIsFinal, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn force_is_safe_refuses_while_a_majority_may_return() {
    let bed = TestBed::seen(three(), unguarded(&[])).await;
    for member in ["m2", "m3"] {
        bed.target.set(member, State::Unreachable);
    }
    bed.pass(60).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 3600).await.unwrap();
    }
    look_at(&bed).await;
    run_with(&bed, "etcd-force-new-cluster", &[], &[]).await.unwrap();
    assert_rolled_back(Check::ForceIsSafe, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn logs_unchanged_refuses_later_writes() {
    let bed = TestBed::seen(three(), unguarded(&["hold"])).await;
    bed.lose_majority().await;
    until_done(&bed, "unmoved").await;
    let target = bed.target.clone().revision(117);
    assert_rolled_back(Check::LogsUnchanged, &bed).await;
    assert_eq!(target.data("m1").unwrap().1, 117);
}

#[tokio::test(start_paused = true)]
async fn data_accounted_for_refuses_unread_data() {
    let bed = TestBed::seen(three(), unguarded(&["fence"])).await;
    bed.lose_majority().await;
    until_done(&bed, "still_lost").await;
    bed.target.set("m3", State::Old);
    bed.target.set("m3", State::Stopped);
    assert_rolled_back(Check::DataAccountedFor, &bed).await;
    assert!(bed.target.data("m3").is_some());
}

#[tokio::test(start_paused = true)]
async fn own_data_refuses_replaced_data() {
    let damage = |target: &FakeTarget| {
        target.set("m3", State::Stopped);
        target.swap_data("m3", 9000);
    };
    let bed = manual(three(), damage, &[START]).await;
    assert_rolled_back(Check::OwnData, &bed).await;
    assert!(!bed.target.runs("m3"));
}

#[tokio::test(start_paused = true)]
async fn members_agree_refuses_different_data() {
    let bed = TestBed::seen(three(), unguarded(&["compare"])).await;
    bed.lose_majority().await;
    until_done(&bed, "only_cluster").await;
    drop(bed.target.clone().diverged("m3"));
    assert_eq!(refused_by(Check::MembersAgree, &bed).await.state(), "parked");
}

#[tokio::test(start_paused = true)]
async fn restartable_refuses_masked_member() {
    let bed = manual(three(), |_| {}, &[PAUSE, STOP, START]).await;
    act(&bed.target, "host.service.mask", &[("member", Value::str("m3"))]).await;
    assert_rolled_back(Check::Restartable, &bed).await;
    assert!(bed.target.runs("m3"));
}

#[tokio::test(start_paused = true)]
async fn no_empty_bootstrap_refuses_to_stop_last_survivor() {
    let first = "    - {name: ask0, approve: {show: [evidence]}}\n    - {name: early, host.service.stop: {member: m1}, undo: [{host.service.start: {member: m1}}]}\n    - name: save\n";
    let rules = rebuilding_by(&UNFENCED.replace("    - name: save\n", first));
    let bed = TestBed::seen(three(), Setup { rules: Some(rules), ..Setup::new(Mode::Auto) }).await;
    bed.lose_majority().await;
    assert_rolled_back(Check::NoEmptyBootstrap, &bed).await;
    assert_eq!(bed.target.effects_of("host.service.stop"), 0);
}

#[tokio::test(start_paused = true)]
async fn node_still_down_refuses_ready_node() {
    let delete =
        "{name: delete, irreversible: true, kubernetes.delete: {what: node, node: n3, uid: any}}";
    let ready = |target: &FakeTarget| target.set_node("n3", NodeState::Ready);
    let bed = manual(three().nodes(["n1", "n2", "n3"]), ready, &[delete]).await;
    assert_rolled_back(Check::NodeStillDown, &bed).await;
}

#[tokio::test(start_paused = true)]
async fn quorum_preserved_refuses_needed_voter() {
    let bed = manual(three(), |target| target.set("m2", State::Stopped), &[STOP]).await;
    assert_rolled_back(Check::QuorumPreserved, &bed).await;
    assert!(bed.target.runs("m3"));
}

#[tokio::test(start_paused = true)]
async fn not_a_voter_keeps_data_of_voter() {
    let away = "{name: away, irreversible: true, etcd.data_out: {member: m3, to: old}}";
    let bed = manual(three(), |target| target.set("m3", State::Stopped), &[away]).await;
    assert_rolled_back(Check::NotAVoter, &bed).await;
    assert!(bed.target.data("m3").is_some());
}

#[tokio::test(start_paused = true)]
async fn single_cluster_refuses_to_stop_old_majority() {
    let bed = TestBed::seen(three(), unguarded(&["loss"])).await;
    bed.lose_majority().await;
    until_done(&bed, "single").await;
    for member in ["m2", "m3"] {
        bed.target.set(member, State::Old);
    }
    refused_by(Check::SingleCluster, &bed).await;
    assert!(bed.target.runs("m2") && bed.target.runs("m3"));
}

#[tokio::test(start_paused = true)]
async fn no_force_flag_refuses_promotion() {
    let bed = TestBed::seen(three().flagged("m3"), unguarded(&[])).await;
    bed.target.set("m3", State::Gone);
    bed.alert("etcdMembersDown", &[], true).await;
    refused_by(Check::NoForceFlag, &bed).await;
    assert_eq!(bed.target.effects_of("etcd.member_promote"), 0);
}

#[tokio::test(start_paused = true)]
async fn joiner_empty_refuses_member_with_data() {
    let bed = manual(three(), |target| target.set("m3", State::LeftOut), &[ADD]).await;
    assert_rolled_back(Check::JoinerEmpty, &bed).await;
    assert_eq!(bed.target.effects_of("etcd.member_add_learner"), 0);
}

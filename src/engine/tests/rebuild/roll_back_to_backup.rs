//! `etcd-roll-back` returns a running cluster to a backup.

use super::{early_refusal::setup_with_waits_before, uncertain_members::wait_for_step_done};
use crate::{
    decisions::policy::parse_policy,
    harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
    properties::probe_cluster_now,
};
use quorate_domain::{
    etcd::recovery::loss::Loss,
    inventory::Mode,
    run::{event::Outcome, state::Run},
};
use quorate_sim::SimulatedMemberState;

const PLAYBOOK: &str = "etcd-roll-back";
const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

/// A cluster with a backup at revision 100, and five later writes.
async fn start_after_mistake(setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.target.back_up("m2");
    assert!(bed.target.write_as_client(5));
    probe_cluster_now(&bed).await;
    bed
}

async fn request(bed: &EngineHarness, params: &[(&str, &str)]) -> Run {
    start_manual_run_with(bed, PLAYBOOK, params, &[]).await.unwrap();
    let find =
        async |bed: &EngineHarness| bed.runs().await.into_iter().find(Run::is_awaiting_approval);
    bed.wait_until(300, "the run asks", async |bed| find(bed).await.is_some()).await;
    find(bed).await.unwrap()
}

async fn await_end(bed: &EngineHarness, run: &Run) -> Run {
    let find = async |bed: &EngineHarness| bed.runs().await.into_iter().find(|it| it.id == run.id);
    let has_ended = |run: Run| run.finished.is_some() || run.parked.is_some();
    bed.wait_until(900, "the run ends", async |bed| find(bed).await.is_some_and(has_ended)).await;
    find(bed).await.unwrap()
}

async fn approve_and_succeed(bed: &EngineHarness, run: &Run) -> Loss {
    bed.approve(run, None).await.unwrap();
    let ended = await_end(bed, run).await;
    assert_eq!(ended.state(), "succeeded", "{:?} {:?}", ended.finished, ended.parked);
    *bed.read_cluster_state(|state| state.losses.values().next_back().unwrap().loss.clone()).await
}

/// Asserts that the run ended for this reason, and that the old cluster accepts writes.
async fn assert_old_cluster_serves(bed: &EngineHarness, run: &Run, why: &str) {
    let ended = await_end(bed, run).await;
    assert!(format!("{:?}", ended.finished).contains(why), "{:?}", ended.finished);
    assert!(ended.point_of_no_return.is_none() && bed.target.write_as_client(1));
    assert!(MEMBERS.iter().all(|member| !bed.target.has_leftover_changes(member)));
    assert!(bed.target.cluster_id_and_revision("m1").unwrap().1 < 1000);
}

#[tokio::test(start_paused = true)]
async fn loss_is_exact_and_can_be_undone() {
    let policy = parse_policy("[{playbooks: [etcd-roll-back], mode: auto}]");
    let bed = start_after_mistake(HarnessConfig { policy, ..HarnessConfig::new(Mode::Auto) }).await;
    let first = request(&bed, &[]).await;
    assert!(bed.target.write_as_client(3), "later writes do not void the request");
    bed.advance_secs(120).await;
    let loss = approve_and_succeed(&bed, &first).await;
    assert_eq!((loss.lower, loss.upper.max_revisions()), (8, Some(8)));
    assert_eq!((loss.kept_backup, bed.target.voters().len()), (Some(first.id), 3));

    probe_cluster_now(&bed).await;
    let before = bed.target.cluster_id_and_revision("m1").unwrap().1;
    let second = request(&bed, &[("backup", &first.id.to_string())]).await;
    assert_eq!(
        second.approval_request.as_ref().unwrap().1.summary.as_ref().unwrap().survivor_revision,
        Some(108)
    );
    assert_eq!(approve_and_succeed(&bed, &second).await.upper.max_revisions(), None);
    assert!(bed.target.cluster_id_and_revision("m1").unwrap().1 > before);
}

#[tokio::test(start_paused = true)]
async fn planned_stop_starts_no_repair() {
    let slow =
        "    - {name: slow, wait: {until: 'true', for: 10m, timeout: 20m}}\n    - name: restore\n";
    let mut setup = setup_with_waits_before(&[], Mode::Auto);
    let (_, text) =
        setup.rules.iter_mut().flatten().find(|it| it.0.ends_with("/etcd-roll-back.yaml")).unwrap();
    *text = text.replace("    - name: restore\n", slow);
    let bed = start_after_mistake(setup).await;
    let run = request(&bed, &[]).await;
    bed.approve(&run, None).await.unwrap();
    wait_for_step_done(&bed, "is_kept").await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_eq!(await_end(&bed, &run).await.state(), "succeeded");
    bed.advance_secs(600).await;
    assert_eq!(bed.runs().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn unreachable_voter_must_be_attested() {
    let bed = start_after_mistake(HarnessConfig::new(Mode::Propose)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    probe_cluster_now(&bed).await;
    let refusal = format!("{:?}", start_manual_run_with(&bed, PLAYBOOK, &[], &[]).await);
    assert!(refusal.contains("permanence") && refusal.contains("m3"), "{refusal}");
    bed.attest("m3", 36_000).await.unwrap();
    probe_cluster_now(&bed).await;
    let loss = approve_and_succeed(&bed, &request(&bed, &[]).await).await;
    assert_eq!((loss.upper.max_revisions(), bed.target.voters().len()), (Some(5), 2));
}

#[tokio::test(start_paused = true)]
async fn stopped_voter_rejoins_and_learner_is_fenced() {
    for (state, voters) in [(SimulatedMemberState::Stopped, 3), (SimulatedMemberState::Learner, 2)]
    {
        let bed = start_after_mistake(HarnessConfig::new(Mode::Propose)).await;
        bed.target.set_member_state("m3", state);
        probe_cluster_now(&bed).await;
        approve_and_succeed(&bed, &request(&bed, &[]).await).await;
        assert_eq!(bed.target.voters().len(), voters, "{state:?}");
        assert_eq!(bed.target.is_member_running("m3"), voters == 3, "{state:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_yields_to_a_lost_quorum() {
    let bed = start_after_mistake(HarnessConfig::new(Mode::Propose)).await;
    let run = request(&bed, &[]).await;
    bed.stop_majority_and_alert().await;
    let ended = await_end(&bed, &run).await;
    assert!(
        matches!(&ended.finished, Some((Outcome::Cancelled, Some(why), _)) if why.message.contains("lost quorum"))
    );
    assert!(bed.target.effects().iter().all(|(action, _)| action != "host.service.stop"));
}

/// The shipped playbook with one text replaced.
fn edited(old: &str, new: &str) -> HarnessConfig {
    let mut setup = setup_with_waits_before(&["restore"], Mode::Propose);
    let (_, text) =
        setup.rules.iter_mut().flatten().find(|it| it.0.ends_with("/etcd-roll-back.yaml")).unwrap();
    assert!(text.contains(old), "{old}");
    *text = text.replace(old, new);
    setup
}

#[tokio::test(start_paused = true)]
async fn engine_checks_the_stop_without_require_steps() {
    let bed = start_after_mistake(edited("require: planned-stop", "record: {note: gone}")).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    probe_cluster_now(&bed).await;
    let run = request(&bed, &[]).await;
    bed.approve(&run, None).await.unwrap();
    assert_old_cluster_serves(&bed, &run, "(safety check `planned-stop`)").await;
    assert_eq!(bed.target.effect_count("host.service.mask"), 0);
}

#[tokio::test(start_paused = true)]
async fn engine_checks_what_was_kept() {
    for (old, new, why) in [
        (
            "voters_read.filter(m, is_most_complete[m])",
            "voters_read.filter(m, m == \"m3\")",
            "may lack acknowledged writes",
        ),
        ("params.bump + chosen.gap", "1", "Raise `bump`"),
    ] {
        let bed = start_after_mistake(edited(old, new)).await;
        bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
        assert!(bed.target.write_as_client(2));
        probe_cluster_now(&bed).await;
        let run = request(&bed, &[]).await;
        bed.approve(&run, None).await.unwrap();
        assert_old_cluster_serves(&bed, &run, why).await;
    }
}

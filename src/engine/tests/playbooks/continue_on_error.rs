//! Approvals and `resume` in playbooks that continue after errors.

use std::time::Duration;

use crate::{
    crash::termination::setup_with_steps,
    harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster},
};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind};

const PROBE_SERVICE_ACTION: &str = "host.service.look";
const FREE_SPACE_ACTION: &str = "host.file.free_space";
const IRREVERSIBLE_STEP: &str = "{name: x, irreversible: true, host.service.set_args: {member: m2, args: {x: y}}, finally: [{host.service.reset_args: {member: m2}}]}";
const LAST_STEP: &str = "{name: z, host.file.free_space: {member: m1}}";
const APPROVAL_STEP: &str = "{name: q, ASK}";

async fn lose_quorum_with_steps(target: FakeTarget, mode: Mode, steps: &[&str]) -> EngineHarness {
    let steps = format!("    - {}\n", steps.join("\n    - "))
        .replace("ASK", "approve: {show: [evidence]}")
        .replace("LOOK", "host.service.look: {member: m1}")
        .replace("CHANGE", "host.run: {host: h-m1, argv: [/srv/drain], changes: service}");
    let bed =
        EngineHarness::start_probed(target, HarnessConfig { mode, ..setup_with_steps(&steps) })
            .await;
    bed.lose_majority().await;
    bed
}

async fn resume_when_parked(bed: &EngineHarness) {
    let run = bed.wait_until_finished_or_parked(900).await;
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
}

/// Runs `steps`, parks at a final step and resumes. Returns how often `host.run` took effect.
async fn script_effects_after_resume(target: FakeTarget, steps: &[&str]) -> usize {
    let steps = [&[APPROVAL_STEP, IRREVERSIBLE_STEP], steps, &[LAST_STEP]].concat();
    let bed = lose_quorum_with_steps(
        target.fail_nth_call(FREE_SPACE_ACTION, 1, ErrorKind::Tool),
        Mode::Auto,
        &steps,
    )
    .await;
    resume_when_parked(&bed).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.target.effect_count("host.run")
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn skippable_approve_allows_no_unapproved_change() {
    for question in [
        "{name: l, foreach: {in: 'etcd.voters.filter(m, false)', as: m, do: [{name: q, ASK}]}}",
        "{name: l, on_error: continue, foreach: {in: etcd.voters, as: m, do: [{name: r, LOOK}, {name: q, ASK}]}}",
        "{name: q, when: 'size(etcd.voters) == 9', ASK}",
    ] {
        let change = "{name: w, CHANGE}";
        for steps in [[question, change], [change, question]] {
            let bed = lose_quorum_with_steps(
                three_member_cluster().fail_from_nth_call(PROBE_SERVICE_ACTION, 1, ErrorKind::Tool),
                Mode::Propose,
                &steps,
            )
            .await;
            bed.wait_for_approval_request().await;
            assert_eq!(bed.target.effect_count("host.run"), 0, "{steps:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_step_still_requests_approval() {
    let steps = r#"{name: l, foreach: {in: '["m1", "m2"]', as: m, mode: {parallel: 2}, do: [
        {name: c, when: 'm == "m2"', foreach: {in: '["m1"]', as: n, do: [
          {name: s, etcd.claim: {}, finally: [{etcd.unclaim: {}}]}]}},
        {name: r, on_error: continue, LOOK},
        {name: w, when: 'steps.r.output.running', CHANGE}]}}"#;
    let late = Fault::new(
        FaultedRequestKind::Before,
        PROBE_SERVICE_ACTION,
        FaultBehavior::Late(Duration::from_secs(2)),
    );
    let hangs = Fault::new(
        FaultedRequestKind::Act,
        "etcd.unclaim",
        FaultBehavior::Hangs(FaultTiming::Before),
    );
    let target = three_member_cluster().fault(late).fault(hangs.from_nth_call(1)).fail_nth_call(
        PROBE_SERVICE_ACTION,
        1,
        ErrorKind::Tool,
    );
    let bed = lose_quorum_with_steps(target, Mode::Propose, &[steps]).await;
    let run = bed.wait_until_finished_or_parked(3600).await;
    assert!(run.step("l[m1].w").is_some() && run.unwind.is_none(), "{:?}", run.steps);
    bed.target.clear_action_faults("etcd.unclaim");
    resume_when_parked(&bed).await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn resuming_failed_read_repeats_no_change() {
    let each = r#"{name: l, on_error: continue, foreach: {in: '["m1", "m2"]', as: m, do: [
        {name: r, LOOK}, {name: w, when: 'm == "m2"', CHANGE}, {name: y, when: 'm == "m2"', LOOK}]}}"#;
    let target = three_member_cluster()
        .fail_nth_call(PROBE_SERVICE_ACTION, 1, ErrorKind::Tool)
        .fail_nth_call(PROBE_SERVICE_ACTION, 4, ErrorKind::Tool);
    assert_eq!(
        script_effects_after_resume(target, &["{name: a, on_error: continue, LOOK}", each]).await,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn resume_runs_steps_skipped_after_failure() {
    let steps =
        ["{name: a, on_error: continue, LOOK}", "{name: w, when: 'has(steps.a.output)', CHANGE}"];
    assert_eq!(
        script_effects_after_resume(
            three_member_cluster().fail_nth_call(PROBE_SERVICE_ACTION, 1, ErrorKind::Tool),
            &steps
        )
        .await,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn resume_skips_satisfied_foreach() {
    let each = "{name: l, on_error: continue, foreach: {in: '[\"m1\", \"m2\"]', as: m, until: 'size(steps.l.output) > 0',
        do: [{name: r, LOOK}, {name: w, CHANGE}]}}";
    assert_eq!(
        script_effects_after_resume(
            three_member_cluster().fail_nth_call(PROBE_SERVICE_ACTION, 1, ErrorKind::Tool),
            &[each]
        )
        .await,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn late_denial_parks_and_resume_asks() {
    let each =
        "{name: l, on_error: continue, foreach: {in: '[\"m1\"]', as: m, do: [{name: again, ASK}]}}";
    let bed = lose_quorum_with_steps(
        three_member_cluster(),
        Mode::Propose,
        &[APPROVAL_STEP, IRREVERSIBLE_STEP, each],
    )
    .await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.advance_secs(30).await;
    let told = bed
        .command(OperatorCommand::Deny(
            bed.wait_for_approval_request().await.id,
            sample_attribution(),
        ))
        .await
        .unwrap()
        .text;
    resume_when_parked(&bed).await;
    bed.wait_for_approval_request().await;
    assert!(told.contains("parks"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn skipped_step_ends_its_approval_request() {
    let each = r#"{name: o, on_error: continue, foreach: {in: '["m1"]', as: n, do: [
        {name: l, foreach: {in: '["m1", "m2"]', as: m, mode: {parallel: 2}, do: [
          {name: r, when: 'm == "m1"', LOOK}, {name: s, wait: {until: 'true', for: 2s, timeout: 1m}}, {name: w, CHANGE}]}}]}}"#;
    for steps in [&[each][..], &[each, LAST_STEP]] {
        let hangs = Fault::new(
            FaultedRequestKind::Act,
            PROBE_SERVICE_ACTION,
            FaultBehavior::Hangs(FaultTiming::Before),
        );
        let bed = lose_quorum_with_steps(
            three_member_cluster().fault(hangs.from_nth_call(1)),
            Mode::Propose,
            steps,
        )
        .await;
        bed.wait_for_approval_request().await;
        bed.advance_secs(1200).await;
        let run = bed.runs().await.swap_remove(0);
        assert!(run.finished.is_some() && !run.is_awaiting_approval(), "{}", run.state());
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_names_change_without_undo() {
    for (change, stays) in
        [("{name: w, CHANGE}", true), ("{name: w, CHANGE, undo: [{CHANGE}]}", false)]
    {
        let bed = lose_quorum_with_steps(
            three_member_cluster().fail_nth_call(FREE_SPACE_ACTION, 1, ErrorKind::Tool),
            Mode::Auto,
            &[change, LAST_STEP],
        )
        .await;
        let unwind = bed.wait_until_finished_or_parked(900).await.unwind.clone().unwrap();
        assert_eq!(unwind.failure.message.contains("step w cannot be rolled back"), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_rollback_keeps_original_failure() {
    let steps = [
        "{name: w, CHANGE, undo: [{CHANGE}]}",
        "{name: e, expect: {that: 'false', message: too hot}}",
    ];
    let bed = lose_quorum_with_steps(
        three_member_cluster().fail_from_nth_call("host.run", 2, ErrorKind::Tool),
        Mode::Auto,
        &steps,
    )
    .await;
    bed.command(OperatorCommand::Abandon(
        bed.wait_until_finished_or_parked(900).await.id,
        sample_attribution(),
    ))
    .await
    .unwrap();
    let told = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(told.contains("abandoned by") && told.contains("too hot"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn single_attempt_retry_can_be_stored() {
    let steps = ["{name: a, LOOK, retry: {attempts: 1, delay: 1s, on: [timeout]}}"];
    assert_eq!(script_effects_after_resume(three_member_cluster(), &steps).await, 0);
}

#[tokio::test(start_paused = true)]
async fn abandoned_run_stops_waiting_for_host() {
    let reset = "host.service.reset_args";
    let target = three_member_cluster().fail_from_nth_call(reset, 1, ErrorKind::Unavailable);
    let second = IRREVERSIBLE_STEP.replace("x, irreversible: true", "again").replace("m2", "m3");
    let bed =
        lose_quorum_with_steps(target, Mode::Auto, &[APPROVAL_STEP, IRREVERSIBLE_STEP, &second])
            .await;
    let tries = || bed.target.calls().iter().filter(|(action, _)| action == reset).count();
    let (run, before) = (bed.wait_until_finished_or_parked(900).await, tries());
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    assert!(bed.wait_until_finished_or_parked(900).await.finished.is_some());
    assert_eq!((before, tries() - before), (15, 2));
}

#[tokio::test(start_paused = true)]
async fn rollback_keeps_earlier_failure_time() {
    let steps = [
        APPROVAL_STEP,
        "{name: a, on_error: continue, etcd.snapshot: {member: m1}}",
        "{name: w, wait: {until: 'true', for: 1m, timeout: 5m}}",
        LAST_STEP,
    ];
    // Fail the second reading of free space. The engine makes the first one itself, before the snapshot.
    let target = three_member_cluster()
        .fail_nth_call("etcd.snapshot", 1, ErrorKind::Tool)
        .fail_nth_call(FREE_SPACE_ACTION, 2, ErrorKind::Tool);
    let run = lose_quorum_with_steps(target, Mode::Auto, &steps)
        .await
        .wait_until_finished_or_parked(900)
        .await;
    let (failed, waited) = (run.step("a").unwrap(), run.step("w").unwrap());
    assert!(failed.checked_in_rollback && failed.at < waited.at, "{failed:?}");
}

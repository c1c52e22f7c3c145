//! A fault or hang in one place blocks nothing else.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::termination::setup_with_steps;
use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, advance_paused_clock,
    crash_points::AlertmanagerFault, let_cells_process_alerts, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    cell::input::{EtcdProbeResult, Input},
    inventory::Mode,
    journal::record::FollowUpKind,
    rules::action::ErrorKind,
    run::{event::Outcome, state::Run},
};
use quorate_engine::{
    Engine,
    clock::Clock,
    commands::{CommandError, OperatorCommand},
};
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState,
};
use quorate_store::memory;

const PANIC_AND_HANG_FAULTS: [FaultBehavior; 2] =
    [FaultBehavior::Panics(FaultTiming::Before), FaultBehavior::Hangs(FaultTiming::Before)];

/// A second cluster.
fn second_cluster() -> FakeTarget {
    FakeTarget::new(["n1", "n2", "n3"]).with_cluster_name("c2").revision(100)
}

async fn lose_second_cluster_quorum(bed: &EngineHarness, target: &FakeTarget) {
    target.set_member_state("n2", SimulatedMemberState::Gone);
    target.set_member_state("n3", SimulatedMemberState::Gone);
    bed.send_alert_for("c2", QUORUM_ALERT, &[], true).await;
}

async fn second_cluster_outcome(bed: &EngineHarness) -> Option<Outcome> {
    bed.runs_of("c2").await.first()?.finished.as_ref().map(|end| end.0)
}

/// Covers requirements E9, E11 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn broken_probe_does_not_block_repair() {
    for wrong in PANIC_AND_HANG_FAULTS {
        let target =
            three_member_cluster().fault(Fault::on_first_probe(wrong.clone()).on_nth_call(5));
        let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
        bed.advance_secs(45).await;
        bed.lose_majority().await;
        let run = bed.wait_until_finished_or_parked(900).await;
        assert_eq!(run.finished.map(|end| end.0), Some(Outcome::Succeeded), "{wrong:?}");
    }
}

/// Covers requirements E9, E11, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn broken_follow_up_is_retried() {
    for wrong in PANIC_AND_HANG_FAULTS {
        let target = three_member_cluster().fault(
            Fault::new(FaultedRequestKind::Act, "etcd.compare", wrong.clone()).on_nth_call(2),
        );
        let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
        bed.advance_secs(30).await;
        bed.lose_majority().await;
        bed.wait_until_finished_or_parked(900).await;
        let proved = async |bed: &EngineHarness| {
            let waits = bed.read_cluster_state(|s| {
                s.follow_ups.iter().any(|w| w.kind == FollowUpKind::DataComparison)
            });
            !waits.await
        };
        bed.wait_until(1200, "the proof is made", proved).await;
        assert!(bed.read_cluster_state(|state| state.findings.is_empty()).await, "{wrong:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn broken_reconciliation_is_retried() {
    for breaks in [AlertmanagerFault::Panics, AlertmanagerFault::Hangs] {
        let setup = HarnessConfig { alertmanager: true, ..HarnessConfig::new(Mode::Propose) };
        let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
        bed.advance_secs(30).await;
        *bed.gate.next_question.lock().unwrap() = Some(breaks);
        bed.advance_secs(70).await;
        assert!(bed.gate.next_question.lock().unwrap().is_none(), "it was asked");
        let asked = bed.gate.alertmanager_request_count();
        bed.advance_secs(130).await;
        assert!(bed.gate.alertmanager_request_count() >= asked + 2, "{breaks:?}");
    }
}

/// Runs a rebuild in which one call panics or hangs, until the run ends or parks.
async fn rebuild_with_faulty_call(
    ask: FaultedRequestKind,
    action: &str,
    wrong: &FaultBehavior,
) -> (EngineHarness, Run) {
    let target = three_member_cluster().fault(Fault::new(ask, action, wrong.clone()));
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(3 * 3600).await;
    (bed, run)
}

/// Covers requirements E9, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn early_broken_call_rolls_back() {
    let [panics, hangs] = PANIC_AND_HANG_FAULTS;
    for (ask, wrong) in [
        (FaultedRequestKind::Before, &panics),
        (FaultedRequestKind::Before, &hangs),
        (FaultedRequestKind::Act, &hangs),
    ] {
        let (bed, run) = rebuild_with_faulty_call(ask, "host.service.mask", wrong).await;
        assert!(bed.target.was_fault_triggered(wrong), "{ask:?} {wrong:?}");
        let (outcome, failure, _) = run.finished.expect("it ends by itself");
        let why = failure.unwrap().message;
        assert_eq!(outcome, Outcome::Undone, "{ask:?} {wrong:?}: {why}");
        let told = match wrong {
            FaultBehavior::Panics(_) => "fence[m2].fence_mask: The action panicked",
            _ => "fence[m2].fence_mask: no result within 1m",
        };
        assert!(why.contains(told), "{why}");
        let residue = ["m1", "m2", "m3"].map(|member| bed.target.has_leftover_changes(member));
        assert_eq!(
            (bed.target.is_member_running("m1"), residue),
            (true, [false; 3]),
            "{ask:?} {wrong:?}"
        );
    }
}

/// A call hangs or panics late in a rebuild, which must still succeed. A hung call is retried, and a panic parks the
/// run until an operator resumes it.
/// Covers requirements E9, E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn late_broken_call_still_completes_rebuild() {
    for action in ["etcd.member_promote", "etcd.compare"] {
        for wrong in &PANIC_AND_HANG_FAULTS {
            let (bed, run) = rebuild_with_faulty_call(FaultedRequestKind::Act, action, wrong).await;
            if let FaultBehavior::Panics(_) = wrong {
                let why = run.parked.expect("nobody repeats a bug by itself").why;
                assert!(why.contains("panicked, which is a bug in quorate"), "{why}");
                bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
                bed.advance_secs(1).await;
            }
            let run = bed.wait_until_finished_or_parked(3600).await;
            let ended = run.finished.map(|end| end.0);
            assert_eq!(ended, Some(Outcome::Succeeded), "{action} {wrong:?}: {:?}", run.parked);
            assert_eq!(bed.target.voters().len(), 3);
            assert!(
                ["m1", "m2", "m3"].iter().all(|member| !bed.target.has_leftover_changes(member))
            );
        }
    }
}

/// A panicked action may still be running, so it is neither retried nor rolled back without an operator.
/// Covers requirements E9, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn panicked_action_parks_run() {
    for moment in [FaultTiming::Before, FaultTiming::After] {
        for action in ["host.service.mask", "etcd.restore", "etcd.member_promote"] {
            let panics = FaultBehavior::Panics(moment);
            let target = three_member_cluster().fault(Fault::new(
                FaultedRequestKind::Act,
                action,
                panics.clone(),
            ));
            let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
            bed.advance_secs(30).await;
            bed.lose_majority().await;
            let run = bed.wait_until_finished_or_parked(3 * 3600).await;
            assert!(bed.target.was_fault_triggered(&panics), "{action}");
            let why = run.parked.map_or_default(|parked| parked.why);
            assert!(why.contains("panicked"), "{action} {moment:?}: {why}");
            assert!(run.unwind.is_none(), "{action} {moment:?}");
            let calls = bed.target.calls().into_iter().filter(|call| call.0 == action).count();
            assert_eq!(calls, 1, "{action} {moment:?}");
        }
    }
}

/// The cell of `c1` panics while it lists the commands for its approval request. `c1` must be reported as stopped, and
/// `c2` must still be repaired.
#[tokio::test(start_paused = true)]
async fn cell_panic_is_isolated_and_visible() {
    let other = second_cluster();
    let setup = HarnessConfig { others: vec![other.clone()], ..HarnessConfig::new(Mode::Propose) };
    let bed =
        EngineHarness::start_with(three_member_cluster(), HarnessConfig { budget: 1000, ..setup })
            .await;
    bed.advance_secs(30).await;
    bed.gate.breaks_steps.store(true, Ordering::SeqCst);
    bed.lose_majority().await;
    let stopped =
        async |bed: &EngineHarness| bed.handle.state().why_stopped(&"c1".into()).is_some();
    bed.wait_until(300, "c1 stops", stopped).await;
    // Every command for the stopped cluster gets a reply.
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    let refused = bed.command(pause).await.unwrap_err();
    assert!(matches!(refused, CommandError::ClusterStopped { .. }), "{refused}");
    assert!(refused.to_string().contains("restart quorate"), "{refused}");
    bed.handle.probe_now("c1".into()).await;
    bed.send_alert("etcdNoLeader", &[], true).await;
    assert_eq!(bed.gauge(|all| all.cluster_stopped), [("c1".into(), 1)]);
    let view = quorate_explain::ClusterView::summary(
        bed.handle.state(),
        &bed.handle.state().cell("c1").unwrap(),
    );
    assert!(view.stopped.is_some() && view.reason.contains("has stopped managing"));
    // The other cluster is still managed.
    lose_second_cluster_quorum(&bed, &other).await;
    let ends =
        async |bed: &EngineHarness| second_cluster_outcome(bed).await == Some(Outcome::Succeeded);
    bed.wait_until(900, "c2 is repaired", ends).await;
    // A restart resumes the cell where it stopped.
    bed.gate.breaks_steps.store(false, Ordering::SeqCst);
    let bed = bed.crash_and_restart().await;
    bed.wait_for_approval_request().await;
}

/// A playbook that waits for 50 minutes in cluster `c1`, but goes straight on to its action in `c2`.
const ENDLESS_WAIT_STEPS: &str = r#"
    - name: wait
      wait: {until: 'cluster.name == "c2" || etcd.verdict == "healthy"', timeout: 50m}
    - name: touch
      host.service.set_args: {member: "${cluster.name == 'c2' ? 'n2' : 'm2'}", args: {x: "1"}}
"#;

#[tokio::test(start_paused = true)]
async fn waiting_run_holds_no_permit() {
    let other = second_cluster();
    let setup = HarnessConfig {
        others: vec![other.clone()],
        runs_concurrent: 1,
        ..setup_with_steps(ENDLESS_WAIT_STEPS)
    };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until(300, "c1 waits", async |bed| !bed.runs().await.is_empty()).await;
    lose_second_cluster_quorum(&bed, &other).await;
    let acted = async |_: &EngineHarness| other.effect_count("host.service.set_args") == 1;
    bed.wait_until(300, "c2 acts", acted).await;
    assert!(bed.runs().await[0].finished.is_none(), "c1 waits on");
}

#[tokio::test(start_paused = true)]
async fn stalled_main_loop_is_detected() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(600).await;
    assert!(bed.handle.state().is_loop_responsive());
    let (store, clock) = (memory(), Clock::at(bed.now()));
    let started = Engine::start(
        bed.settings.clone(),
        Vec::new(),
        Vec::new(),
        store,
        bed.metrics.clone(),
        clock,
    );
    let (_never_run, handle) = started.await.unwrap();
    assert!(handle.state().is_loop_responsive());
    bed.advance_secs(40).await;
    assert!(handle.is_running() && !handle.state().is_loop_responsive());
}

/// Listing one cluster's incidents or runs visits no other cluster.
#[tokio::test(start_paused = true)]
async fn cluster_listing_skips_other_clusters() {
    let other = second_cluster();
    let setup = HarnessConfig { others: vec![other.clone()], ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    lose_second_cluster_quorum(&bed, &other).await;
    bed.advance_secs(120).await;
    let state = bed.handle.state();
    let walked = |cluster: Option<&str>| {
        let mut seen = (Vec::new(), Vec::new());
        state.incidents(
            None,
            cluster,
            |cell, _| {
                seen.0.push(cell.name().to_string());
                Some(())
            },
            9,
        );
        state.runs(
            None,
            cluster,
            |cell, _| {
                seen.1.push(cell.name().to_string());
                Some(())
            },
            9,
        );
        seen
    };
    let one = |name: &str| vec![name.to_owned()];
    assert_eq!(walked(Some("c2")), (one("c2"), one("c2")));
    assert_eq!(walked(Some("c1")), (one("c1"), one("c1")));
    assert_eq!(walked(None).0.len(), 2);
    assert_eq!(walked(Some("none")), (Vec::new(), Vec::new()));
    let all = state.incidents(None, Some("c2"), |_, one| Some(one.id), 9);
    assert!(state.incidents(Some(all[0]), Some("c2"), |_, one| Some(one.id), 9).is_empty());
}

/// Sends 20 distinct alerts a second, none of which matches a response.
async fn flood_with_alerts(bed: &EngineHarness, seconds: u64) {
    for n in 0..seconds * 20 {
        let alert = Incoming {
            labels: Labels::new([("alertname", "X"), ("cluster", "c1"), ("n", &n.to_string())]),
            firing: true,
            starts_at: bed.now(),
            ends_at: None,
            silenced: None,
            annotations: None,
        };
        bed.handle.submit_alerts(vec![alert]).await.unwrap();
        advance_paused_clock(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn alert_flood_does_not_delay_repair() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    flood_with_alerts(&bed, 100).await;
    assert!(!bed.runs().await.is_empty(), "a run began within the flood");
}

fn node_alert(bed: &EngineHarness) -> Incoming {
    let labels = [("alertname", "KubeNodeNotReady"), ("cluster", "c1"), ("node", "n1")];
    Incoming {
        labels: Labels::new(labels),
        firing: true,
        starts_at: bed.now(),
        ends_at: None,
        silenced: None,
        annotations: None,
    }
}

/// The incident must open although Alertmanager never resends the alert.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn acked_alert_opens_incident_after_crash() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.gate.shut_after_commits(0, true);
    bed.store.hold();
    let (handle, alert) = (bed.handle.clone(), node_alert(&bed));
    let sent = tokio::spawn(async move { handle.submit_alerts(vec![alert]).await });
    let_cells_process_alerts().await;
    bed.store.release(); // The alert becomes durable.
    bed.store.hold(); // Nothing after it does.
    sent.await.unwrap().unwrap();
    let_cells_process_alerts().await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(15).await;
    let incidents = bed.incidents().await;
    assert_eq!(incidents.len(), 1, "{incidents:#?}");
}

#[tokio::test(start_paused = true)]
async fn time_based_when_opens_incident() {
    let mut files = crate::harness::inlined_shipped_rules();
    files[1].1 = files[1].1.replace(
        "when: 'signals.not_ready.firing > 0'",
        "when: 'signals.not_ready.firing > 0 && signals.not_ready.age > duration(\"5m\")'",
    );
    let setup = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.handle.submit_alerts(vec![node_alert(&bed)]).await.unwrap();
    bed.advance_secs(290).await;
    assert!(bed.incidents().await.is_empty(), "not yet");
    bed.advance_secs(25).await;
    assert_eq!(bed.incidents().await.len(), 1);
}

/// A step's retries must continue although the wall clock is an hour earlier after the restart.
#[tokio::test(start_paused = true)]
async fn retries_continue_after_clock_rewind() {
    let action = "etcd.member_add_learner";
    let target = three_member_cluster().fail_from_nth_call(action, 1, ErrorKind::UnhealthyCluster);
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let retries =
        async |bed: &EngineHarness| bed.target.calls().iter().filter(|c| c.0 == action).count() > 2;
    bed.wait_until(600, "it is tried again", retries).await;
    bed.task.abort();
    let (store, calls) = (bed.store.restart(), bed.target.calls().len());
    let mut epoch = bed.now();
    epoch.0 -= 3_600_000;
    let bed =
        EngineHarness::start_on_store(bed.target.clone(), store, bed.setup.clone(), epoch).await;
    bed.wait_until(120, "it goes on", async |bed| bed.target.calls().len() > calls + 3).await;
}

/// The clock is set back an hour during a restart. A healthy cluster journals nothing, so quorate must take the latest
/// time from its last stored observation. Otherwise every read in the next hour would count as older than that one.
#[tokio::test(start_paused = true)]
async fn probes_continue_after_clock_rewind() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(120).await;
    let last_read = |bed: &EngineHarness| {
        let row = bed.handle.state().cell("c1").unwrap().probes.last_known.clone().unwrap();
        row.reads.last().unwrap().0
    };
    let before = last_read(&bed);
    bed.task.abort();
    let (store, mut epoch) = (bed.store.restart(), bed.now());
    epoch.0 -= 3_600_000;
    let bed =
        EngineHarness::start_on_store(bed.target.clone(), store, bed.setup.clone(), epoch).await;
    bed.wait_until(180, "it is read again", async |bed| last_read(bed) > before).await;
}

/// quorate restarts with its clock set back, so it cannot tell how long clients wrote while it was down. A rebuild must
/// then need approval, unless quorate has probed the healthy cluster since the restart.
#[tokio::test(start_paused = true)]
async fn loss_needs_approval_after_clock_rewind() {
    for is_read_again in [false, true] {
        let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
        bed.advance_secs(120).await;
        let (target, store, setup) = (bed.target.clone(), bed.store.clone(), bed.setup.clone());
        let mut epoch = bed.now();
        epoch.0 -= 3_600_000;
        bed.stop().await;
        let bed = EngineHarness::start_on_store(target, store.restart(), setup, epoch).await;
        if is_read_again {
            bed.advance_secs(60).await;
        }
        bed.lose_majority().await;
        bed.advance_secs(600).await;
        let cell = bed.handle.state().cell("c1").unwrap();
        assert_eq!(cell.state.losses.size(), usize::from(is_read_again));
        assert_eq!(
            cell.state.most_important_open_run().is_some_and(Run::is_awaiting_approval),
            !is_read_again
        );
    }
}

/// A reload changes the members while a step's commit is pending. The run must park without acting on the new members.
#[tokio::test(start_paused = true)]
async fn pending_step_spares_reloaded_members() {
    for commits in 0..5 {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.lose_majority().await;
        bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
        for _ in 0..=commits {
            bed.store.release();
            bed.store.hold();
            bed.advance_secs(1).await;
        }
        let (mut cluster, other) = (bed.clusters[0].0.clone(), Arc::new(three_member_cluster()));
        for member in &mut Arc::make_mut(&mut cluster).etcd.members {
            member.data_dir.push("other");
        }
        bed.reload_clusters(vec![(cluster, other.clone())]).await;
        bed.store.release();
        assert!(bed.wait_until_finished_or_parked(60).await.parked.is_some());
        assert!(other.calls().is_empty(), "after {commits}: {:?}", other.calls());
        if commits == 4 {
            let refused = bed
                .command(OperatorCommand::Abandon(bed.runs().await[0].id, sample_attribution()))
                .await;
            assert!(refused.unwrap_err().to_string().contains("Restore the previous inventory"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_queued_probe_raises_warning() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Observe))
            .await;
    bed.lose_majority().await;
    bed.advance_secs(20).await;
    let asked = bed.now().after(Duration::from_mins(1));
    let cell = bed.handle.state().cell("c1").unwrap().step(&[], asked).next;
    let is_told = |waited| {
        let began = asked.after(Duration::from_secs(waited));
        let evidence = cell.last_observation().unwrap().evidence.clone();
        let looked = EtcdProbeResult {
            began,
            evidence,
            is_shallow: false,
            prometheus_max: None,
            tools: None,
        };
        let next = cell.step(&[Input::EtcdProbed(looked.into())], began).next;
        next.probes.warnings.iter().any(|one| one.text.contains("open files"))
    };
    assert_eq!([1, 50].map(is_told), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn short_retention_keeps_active_alerts() {
    let setup =
        HarnessConfig { retention: Duration::from_hours(1), ..HarnessConfig::new(Mode::Observe) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.send_alert("Other", &[], true).await;
    bed.advance_secs(7300).await;
    assert_eq!(bed.gauge(|all| all.alerts_active), [(String::new(), 1)]);
}

#[tokio::test(start_paused = true)]
async fn halt_stops_runs_from_advancing() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.lose_majority().await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.handle.halt().await;
    bed.advance_secs(60).await;
    assert_eq!(bed.runs().await[0].point_of_no_return, None);
}

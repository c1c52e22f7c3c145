//! Runs whose journal is older than the state of their cluster, after a store restore or a manual repair.
//!
//! Such a run must not stop or wipe a healthy voter.

use std::time::Duration;

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, SWAP_IN_DONE_RECORD, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    cell::commands::types::ManualRunRequest,
    inventory::Mode,
    journal::record::Record,
    rules::action::ErrorKind,
    run::event::{RunEvent, RunRecord},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};
use quorate_store::{Append, Batch, Entry, Fence, NewEntry, Store as _, StreamName, memory};

/// Destroys the members in `gone` and lets quorate repair the cluster. Returns the harness, the probe results that were
/// stored before the failure, and the journal.
async fn lose_and_repair(target: FakeTarget, gone: &[&str]) -> (EngineHarness, Batch, Vec<Entry>) {
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    for member in gone {
        bed.target.set_member_state(member, SimulatedMemberState::Gone);
    }
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until_finished_or_parked(900).await;
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    (bed, before, journal)
}

/// Like `lose_and_repair`, with a manual `etcd-force-new-cluster` run, which keeps the old IDs.
async fn repair_by_forcing_cluster() -> (EngineHarness, Batch, Vec<Entry>) {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.advance_secs(30).await;
    for _ in 0..2 {
        bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
    }
    let (cluster, playbook) = ("c1".into(), "etcd-force-new-cluster".into());
    let order = ManualRunRequest {
        cluster,
        playbook,
        params: [].into(),
        attribution: sample_attribution(),
        overrides: Vec::new(),
    };
    bed.command(OperatorCommand::Run(Box::new(order))).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    (bed, before, journal)
}

/// How often members were stopped, and their data moved.
fn destructive_effect_counts(target: &FakeTarget) -> [usize; 3] {
    ["host.service.stop", "etcd.data_out", "etcd.data_in"].map(|it| target.effect_count(it))
}

/// Restarts quorate against the already repaired cluster, with an outdated store: the probe results in `before`, and a
/// journal of `entries` followed by `more`.
async fn restart_on_entries(
    whole: EngineHarness,
    before: Batch,
    entries: &[Entry],
    more: Option<Record>,
) -> EngineHarness {
    let more =
        more.map(|record| NewEntry::from_record(&record, entries.last().unwrap().at).unwrap());
    let entries = entries.iter().map(|entry| {
        NewEntry::from_record(
            &Record::decode(&entry.kind, entry.ver, &entry.body).unwrap(),
            entry.at,
        )
        .unwrap()
    });
    let (stream, entries) = (StreamName::Cluster("c1".into()), entries.chain(more).collect());
    let append = Append { stream, expected_n: 0, fence: Fence(1), entries };
    let old = memory();
    old.commit(Batch { appends: vec![append], ..before }).await.unwrap();
    let (target, setup, now) = (whole.target.clone(), whole.setup.clone(), whole.now());
    whole.stop().await;
    EngineHarness::start_on_store(target, old, setup, now).await
}

/// Restarts quorate on these entries, resumes the run if it parks, and asserts that no member is stopped or has its
/// data moved.
async fn assert_stale_journal_harmless(whole: EngineHarness, before: Batch, entries: &[Entry]) {
    let were = destructive_effect_counts(&whole.target);
    let bed = restart_on_entries(whole, before, entries, None).await;
    let run = bed.wait_until_finished_or_parked(3600).await;
    if run.parked.is_some() {
        bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
        bed.advance_secs(5).await;
        bed.wait_until_finished_or_parked(3600).await;
    }
    bed.print_history().await;
    assert!(bed.target.write_as_client(1));
    assert_eq!(destructive_effect_counts(&bed.target), were);
}

/// After a repair, restarts quorate with the journal cut off at each of several steps. No healthy voter may be stopped
/// or wiped. In particular, the step `single` expects the restored member to be alone, and must not accept the leader
/// of three voters as that member.
/// Covers requirement B(f) (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn stale_journal_spares_healthy_voters() {
    let of_a_rebuild = [
        "still_lost",
        "fence[m2].fence_stop",
        "swap_out",
        "single",
        "rejoin[m2].still_out",
        "rejoin[m2].join.promote",
    ];
    let cases = of_a_rebuild.map(|step| (&["m2", "m3"][..], step));
    for (gone, step) in cases.into_iter().chain([(&["m3"][..], "remove")]) {
        println!("from {step} on");
        let (bed, before, journal) = lose_and_repair(three_member_cluster(), gone).await;
        assert_eq!(bed.runs().await[0].state(), "succeeded");
        let last =
            journal.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        assert_stale_journal_harmless(bed, before, &journal[..=last.unwrap()]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn resume_rechecks_manually_finished_rebuild() {
    let stray = "rejoin[m2].stray";
    let (bed, ..) = lose_and_repair(three_member_cluster(), &["m2", "m3"]).await;
    // The last six `host.service.look` calls are three for each joining member.
    let nth =
        bed.target.calls().iter().filter(|(action, _)| action == "host.service.look").count() - 5;
    let target = three_member_cluster().fail_nth_call(
        "host.service.look",
        u32::try_from(nth).unwrap(),
        ErrorKind::Tool,
    );
    let (bed, before, journal) = lose_and_repair(target, &["m2", "m3"]).await;
    let run = bed.runs().await.swap_remove(0);
    assert!(
        run.step(stray).is_some_and(|step| step.status.is_doubted_or_permanently_failed()),
        "{:?}",
        run.parked
    );
    // Resuming stands in for an operator who finishes the rebuild by hand.
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(900, "it is whole", async |bed| bed.runs().await[0].state() == "succeeded")
        .await;
    let again = quorate_domain::run::resume::paths_to_retry(&run);
    assert!(again.iter().any(|path| path.name() == "one_cluster"), "{again:?}");
    assert_stale_journal_harmless(bed, before, &journal).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn stale_stop_spares_recovered_member() {
    for (gone, steps) in [
        (&["m2", "m3"][..], &["fence[m2].fence_stop", "hold", "stop", "swap_out"][..]),
        (&["m3"], &["away[m3].stop", "away[m3].old_data"]),
    ] {
        for step in steps {
            println!("in {step}");
            let (bed, before, journal) = lose_and_repair(three_member_cluster(), gone).await;
            let begun = journal.iter().position(|entry| {
                entry.kind == "step_started" && entry.body.contains(&format!("\"step\":\"{step}\""))
            });
            // Make cluster probes slower than a host's reply.
            bed.target.set_probe_delay(Duration::from_secs(3));
            assert_stale_journal_harmless(bed, before, &journal[..=begun.unwrap()]).await;
        }
    }
}

/// Operators restored the cluster by hand at a lower revision than quorate last saw, so quorate does not trust it. A
/// run that continues from an outdated journal must still not stop its members.
#[tokio::test(start_paused = true)]
async fn stale_stop_spares_untrusted_cluster() {
    let (bed, mut before, journal) = lose_and_repair(three_member_cluster(), &["m2", "m3"]).await;
    let mut row: serde_json::Value = serde_json::from_str(&before.observed[0].body).unwrap();
    row["voters"]["revision"] = 5_000_000_000_i64.into();
    before.observed[0].body = row.to_string();
    let is_it =
        |entry: &Entry| entry.kind == "step_started" && entry.body.contains("fence[m2].fence_stop");
    let begun = journal.iter().position(is_it).unwrap();
    bed.target.set_probe_delay(Duration::from_secs(3));
    assert_stale_journal_harmless(bed, before, &journal[..=begun]).await;
}

#[tokio::test(start_paused = true)]
async fn stale_run_rechecks_its_expectations() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.advance_secs(30).await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    bed.send_alert("etcdMembersDown", &[], true).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.plan.playbook.as_str(), run.state()), ("etcd-rejoin-member", "succeeded"));
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    let last = journal.iter().position(|entry| entry.body.contains("\"step\":\"place.nobodys\""));
    let removed = bed.target.effect_count("etcd.member_remove");
    let bed = restart_on_entries(bed, before, &journal[..=last.unwrap()], None).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "cancelled");
    assert_eq!(bed.target.effect_count("etcd.member_remove"), removed);
}

#[tokio::test(start_paused = true)]
async fn stale_run_spares_unhealthy_new_voter() {
    for state in [SimulatedMemberState::Silent, SimulatedMemberState::Stopped] {
        let (whole, before, journal) = lose_and_repair(three_member_cluster(), &["m3"]).await;
        let last = journal.iter().rposition(|entry| entry.body.contains("\"step\":\"remove\""));
        let were = destructive_effect_counts(&whole.target);
        whole.target.set_member_state("m3", state);
        let bed = restart_on_entries(whole, before, &journal[..=last.unwrap()], None).await;
        assert!(bed.wait_until_finished_or_parked(900).await.parked.is_some(), "{state:?}");
        assert_eq!(destructive_effect_counts(&bed.target), were, "{state:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stale_start_skips_removed_member() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    let is_it = |entry: &Entry| entry.kind == "step_started" && entry.body.contains("].process\"");
    let begun = journal.iter().position(is_it).unwrap();
    bed.target.set_member_state("m3", SimulatedMemberState::LeftOut);
    let started = bed.target.effect_count("host.service.start");
    let bed = restart_on_entries(bed, before, &journal[..=begun], None).await;
    assert_ne!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    assert_eq!(bed.target.effect_count("host.service.start"), started);
}

/// Covers requirement E2 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lost_connection_gets_bounded_retries() {
    for action in ["etcd.data_in", "host.service.start"] {
        let lost = Fault::new(FaultedRequestKind::Act, action, FaultBehavior::IsLost);
        let (bed, ..) =
            lose_and_repair(three_member_cluster().fault(lost.clone()), &["m2", "m3"]).await;
        assert_eq!(bed.runs().await[0].state(), "succeeded", "{action}");
        let (bed, ..) =
            lose_and_repair(three_member_cluster().fault(lost.from_nth_call(1)), &["m2", "m3"])
                .await;
        assert_ne!(bed.runs().await[0].state(), "succeeded", "{action}");
    }
}

#[tokio::test(start_paused = true)]
async fn survivor_keeps_writes_made_after_fencing() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.add_fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.data_copy",
        FaultBehavior::Late(Duration::from_mins(1)),
    ));
    bed.send_alert("etcdMembersDown", &[], true).await;
    let is_held =
        async |bed: &EngineHarness| bed.runs().await.iter().any(|run| run.step("copy").is_some());
    bed.wait_until(900, "it is fenced", is_held).await;
    let (cluster, revision) = bed.target.cluster_id_and_revision("m1").unwrap();
    let target = bed.target.clone().revision(revision + 17);
    bed.wait_until(900, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    let run = bed.runs().await.swap_remove(0);
    assert!(run.point_of_no_return.is_none(), "{}", run.state());
    let end = format!("{:?}", run.finished);
    assert!(end.contains("m1 was written to") && end.contains("`logs-unchanged`"), "{end}");
    assert_eq!(target.cluster_id_and_revision("m1"), Some((cluster, revision + 17)));
}

#[tokio::test(start_paused = true)]
async fn abandon_keeps_manually_started_restore() {
    for (step, is_stopped) in [("swap_in", false), ("swap_in", true), ("rebuild.swap_in", false)] {
        println!("behind {step}");
        let (whole, before, journal) = if step.starts_with("rebuild.") {
            repair_by_forcing_cluster().await
        } else {
            lose_and_repair(three_member_cluster(), &["m2", "m3"]).await
        };
        let were = destructive_effect_counts(&whole.target);
        let last =
            journal.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        let bed = restart_on_entries(whole, before, &journal[..=last.unwrap()], None).await;
        let run = bed.wait_until_finished_or_parked(3600).await;
        assert!(run.parked.is_some(), "{}", run.state());
        if is_stopped {
            // The other members keep serving the restored cluster.
            bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
        }
        bed.advance_secs(30).await;
        bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
        bed.wait_until(3600, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        let run = bed.runs().await.swap_remove(0);
        assert_eq!(
            quorate_domain::run::parking::pending_cleanup_lines(&run),
            [""; 0],
            "nothing is to be put back"
        );
        let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
        assert_eq!(journal.iter().filter(|entry| entry.kind == "loss_recorded").count(), 1);
        assert!(!bed.target.has_leftover_changes("m1") && bed.target.write_as_client(1));
        assert_eq!(destructive_effect_counts(&bed.target), were);
    }
}

#[tokio::test(start_paused = true)]
async fn stale_restart_preserves_quorum() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.send_alert("etcdMembersDown", &[], true).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    let is_it =
        |entry: &Entry| entry.kind == "step_started" && entry.body.contains("\"step\":\"stop\"");
    let begun = journal.iter().position(is_it).unwrap();
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    assert_stale_journal_harmless(bed, before, &journal[..=begun]).await;
}

#[tokio::test(start_paused = true)]
async fn skipped_stop_fails_restart_promptly() {
    let late = Fault::new(
        FaultedRequestKind::Act,
        "host.service.kill",
        FaultBehavior::Late(Duration::from_secs(20)),
    );
    let bed = EngineHarness::start_probed(
        three_member_cluster().fault(late),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "it is killed", async |bed| {
        bed.target.effect_count("host.service.kill") > 0
    })
    .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    let (_, failure, _) = bed.wait_until_finished_or_parked(120).await.finished.unwrap();
    assert!(failure.unwrap().message.contains("m3 was not restarted"));
    assert!(bed.target.is_member_running("m3"), "who was killed is started again");
}

/// `store backup` parks running runs, and advises abandoning them if the cluster is healthy. Abandoning such a run
/// after the cluster was repaired must stop no member and move no data.
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn abandoning_run_from_backup_is_harmless() {
    for step in
        ["fence[m2].fence_data", "restore", "swap_in", "single", "rejoin[m2].join.start_learner"]
    {
        println!("behind {step}");
        let (whole, before, journal) = lose_and_repair(three_member_cluster(), &["m2", "m3"]).await;
        let run = whole.runs().await[0].id;
        let last =
            journal.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        let event = RunEvent::RunParked { why: "a backup".into(), pending_cleanup: Vec::new() };
        let were = (destructive_effect_counts(&whole.target), whole.target.voters());
        let parked = Some(Record::Run(RunRecord { run, event }));
        let bed = restart_on_entries(whole, before, &journal[..=last.unwrap()], parked).await;
        bed.advance_secs(30).await;
        bed.command(OperatorCommand::Abandon(run, sample_attribution())).await.unwrap();
        bed.wait_until(3600, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        bed.print_history().await;
        assert!(
            bed.target.write_as_client(1)
                && ["m1", "m2", "m3"].iter().all(|it| bed.target.is_member_running(it))
        );
        assert_eq!((destructive_effect_counts(&bed.target), bed.target.voters()), were);
        let (cell, run) = (bed.handle.state().cell("c1").unwrap(), bed.runs().await.swap_remove(0));
        let left = format!("{:?}", cell.remaining_manual_work(&run, bed.now()));
        assert!(!left.contains("etcd.data_"), "a healthy voter's data is to be moved: {left}");
    }
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn fence_is_rechecked_after_long_downtime() {
    for has_data in [false, true] {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto))
                .await;
        bed.gate.shut_after_record(SWAP_IN_DONE_RECORD);
        bed.lose_majority().await;
        bed.gate.wait_until_shut().await;
        if has_data {
            bed.target.set_member_state("m3", SimulatedMemberState::Old);
            bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
        }
        let run = bed.crash_with_downtime(120).await.wait_until_finished_or_parked(900).await;
        assert_eq!(run.point_of_no_return.is_some(), !has_data);
        let why = format!("{:?}", run.unwind);
        assert_eq!(why.contains("m3 was fenced but has data"), has_data, "{why}");
        assert_eq!(run.state() == "succeeded", !has_data);
    }
}

/// Covers requirements E21, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attestation_cannot_excuse_unreachable_fenced_host() {
    for is_attested_anew in [false, true] {
        let slow = Fault::new(
            FaultedRequestKind::Act,
            "etcd.restore",
            FaultBehavior::Late(Duration::from_mins(1)),
        );
        let bed = EngineHarness::start_probed(
            three_member_cluster().fault(slow),
            HarnessConfig::new(Mode::Propose),
        )
        .await;
        bed.stop_and_attest_majority(3600).await;
        bed.send_alert(QUORUM_ALERT, &[], true).await;
        bed.send_alert("etcdMembersDown", &[], true).await;
        bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
        bed.wait_until(900, "they are fenced", async |bed| {
            bed.runs().await[0].step("restore").is_some()
        })
        .await;
        bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
        bed.advance_secs(20).await;
        if is_attested_anew {
            bed.attest("m3", 3600).await.unwrap();
        }
        let run = bed.wait_until_finished_or_parked(7200).await;
        assert!(run.point_of_no_return.is_none() && run.parked.is_some(), "{}", run.state());
        assert!(run.unwind.unwrap().failure.message.contains("m3 was fenced there"));
        // Do what the failure message advises.
        bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
        bed.attest("m3", 7200).await.unwrap();
        let asks_again = async |bed: &EngineHarness| {
            bed.runs().await.iter().any(|next| next.id != run.id && next.is_awaiting_approval())
        };
        bed.wait_until(3600, "the next one asks", asks_again).await;
    }
}

/// Covers requirements E5, E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn old_majority_keeps_sole_voter_stopped() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.advance_secs(11).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 3600).await.unwrap();
    }
    bed.send_alert("etcdInsufficientMembers", &[], true).await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.advance_secs(60).await;
    for (member, state) in [
        ("m1", SimulatedMemberState::Stopped),
        ("m2", SimulatedMemberState::Old),
        ("m3", SimulatedMemberState::Old),
    ] {
        bed.target.set_member_state(member, state);
    }
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.advance_secs(1500).await;
    bed.print_history().await;
    assert!(
        !bed.target.is_member_running("m1")
            && bed.target.is_member_running("m2")
            && bed.target.is_member_running("m3")
    );
}

/// Covers requirement E2 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lagging_member_starts_beside_current_one() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    assert!(bed.target.write_as_client(20));
    bed.advance_secs(30).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.send_alert("etcdInsufficientMembers", &[], true).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.plan.playbook.as_str(), run.state()), ("etcd-start-members", "succeeded"));
    assert!(run.step("start[m2].outvoted").is_some_and(|step| step.output().is_some()));
}

/// Hangs quorate's disk at each commit in turn, up to the first move of a member's data. The lost majority returns
/// during the hang, so the run must be cancelled without another destructive action.
/// Covers requirements E7, E9 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn majority_returning_during_stall_is_spared() {
    for commits in 1.. {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.stop_and_attest_majority(3600).await;
        bed.send_alert(QUORUM_ALERT, &[], true).await;
        let run = bed.wait_for_approval_request().await;
        bed.gate.shut_after_commits(commits, false);
        bed.approve(&run, None).await.unwrap();
        bed.gate.wait_until_shut().await;
        bed.advance_secs(1).await;
        if bed.target.effect_count("etcd.data_out") > 0 {
            assert!(commits > 3, "the fence was met");
            return;
        }
        let were = destructive_effect_counts(&bed.target);
        bed.target.set_member_state("m2", SimulatedMemberState::Up);
        bed.target.set_member_state("m3", SimulatedMemberState::Up);
        bed.advance_secs(15).await;
        bed.store.release();
        assert_eq!(
            bed.wait_until_finished_or_parked(600).await.state(),
            "cancelled",
            "after {commits}"
        );
        assert_eq!(destructive_effect_counts(&bed.target), were, "after {commits}");
    }
}

/// Covers requirement E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn run_records_promoted_voter() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.gate.shut_after_record("rejoin[m3].stray");
    bed.lose_majority().await;
    bed.gate.wait_until_shut().await;
    let row = bed.handle.state().cell("c1").unwrap().probes.last_known.clone().unwrap();
    let voters: Vec<_> = row.quorum_read.voters().map(|(name, _)| name.as_str()).collect();
    assert_eq!(voters, ["m1", "m2"]);
}

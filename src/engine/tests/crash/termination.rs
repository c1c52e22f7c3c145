//! Every run finishes or parks, wherever it is interrupted.

use std::{sync::Arc, time::Duration};

use serde_json::Value as Json;

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, advance_paused_clock, inlined_shipped_rules,
    sample_attribution, three_member_cluster,
};
use quorate_domain::{
    inventory::Mode,
    journal::record::Record,
    rules::action::ErrorKind,
    run::{
        event::Outcome,
        state::{Run, StepStatus},
    },
};
use quorate_engine::{commands::OperatorCommand, replay_all_streams};
use quorate_sim::{FakeTarget, SimulatedMemberState};
use quorate_store::{
    Append, Batch, Entry, Fence, MemoryStore, NewEntry, Store, StreamName, memory,
};

fn c1_stream() -> StreamName {
    StreamName::Cluster("c1".into())
}

async fn journal_entries(store: &MemoryStore) -> Vec<Entry> {
    store.read(&c1_stream(), 0).await.unwrap()
}

/// Copies the store, with each run's playbook text replaced by one that this version cannot parse.
async fn with_an_unreadable_playbook(store: &MemoryStore) -> Arc<MemoryStore> {
    let new = memory();
    for entry in journal_entries(store).await {
        let mut body = entry.body.clone();
        if entry.kind == "run_started" {
            let mut json: Json = serde_json::from_str(&body).unwrap();
            json["plan"]["text"] = "apiVersion: quorate/v9\nkind: Playbook\n".into();
            json["plan"]["digest"] = "0".repeat(64).into();
            body = json.to_string();
        }
        let record = Record::decode(&entry.kind, entry.ver, &body).unwrap();
        let entries = vec![NewEntry::from_record(&record, entry.at).unwrap()];
        let append = Append { stream: c1_stream(), expected_n: entry.n, fence: Fence(1), entries };
        new.commit(Batch { appends: vec![append], ..Batch::default() }).await.unwrap();
    }
    let alerts = store.alerts().await.unwrap();
    let observed = store.observed().await.unwrap();
    new.commit(Batch { alerts, observed, ..Batch::default() }).await.unwrap();
    new
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unparsable_playbook_causes_no_busy_loop() {
    for abandons in [false, true] {
        let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
        bed.advance_secs(30).await;
        bed.lose_majority().await;
        let run = bed.wait_for_approval_request().await;
        let store = with_an_unreadable_playbook(&bed.store).await;
        bed.task.abort();
        let bed =
            EngineHarness::start_on_store(bed.target.clone(), store, bed.setup.clone(), bed.now())
                .await;
        let before = journal_entries(&bed.store).await.len();
        for _ in 0..300 {
            tokio::task::yield_now().await;
        }
        let records = journal_entries(&bed.store).await.len() - before;
        assert!(records < 10, "{records} records within no time");
        assert!(bed.runs().await[0].is_awaiting_approval(), "what was stored is enough to go on");
        if abandons {
            bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
        } else {
            drop(bed.approve(&run, None).await);
        }
        // An approval is bound to the playbook's digest, which has changed.
        let ended = if abandons { Outcome::Cancelled } else { Outcome::Undone };
        assert_eq!(
            bed.wait_until_finished_or_parked(300).await.finished.map(|end| end.0),
            Some(ended)
        );
    }
}

/// A setup in which a playbook with these steps replaces the rebuild.
pub(crate) fn setup_with_steps(steps: &str) -> HarnessConfig {
    let mut files = inlined_shipped_rules();
    files[2].1 = format!(
        "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: etcd-rebuild-hosts, description: \
         A small one.}}\nspec:\n  destroys: nothing\n  timeout: 1h\n  steps:\n{steps}"
    );
    // These playbooks call the real rebuild.
    files
        .retain(|(name, _)| !name.contains("force-new-cluster") && !name.contains("cluster-reset"));
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) }
}

async fn lose_quorum_with_steps(target: FakeTarget, steps: &str) -> EngineHarness {
    let bed = EngineHarness::start_with(target, setup_with_steps(steps)).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed
}

/// Parallel items whose retries are all due at once. The items in `IDLE` only wait, and end at that moment too.
const PARALLEL_RETRY_STEPS: &str = r#"
    - name: all
      foreach:
        in: '["a", "b", "c", "d", "e", "f", "g", "h"]'
        as: item
        mode: {parallel: 8}
        do:
          - name: call
            when: '!(item in IDLE)'
            http.request: {method: POST, url: "http://api/${item}", changes: nothing}
            retry: {attempts: 2, delay: 1s, on: [unavailable]}
          - name: pause
            wait: {until: 'true', for: 1s, timeout: 1m}
"#;

/// The executor yields after a fixed number of turns, so one item's last failure can arrive after another item's retry
/// was prepared and before it starts. The number of idle items shifts that point.
#[tokio::test(start_paused = true)]
async fn prepared_retry_does_not_block_rollback() {
    for idle in [r#"["a"]"#, r#"["a", "b"]"#] {
        let target =
            three_member_cluster().fail_from_nth_call("http.request", 1, ErrorKind::Unavailable);
        let bed = lose_quorum_with_steps(target, &PARALLEL_RETRY_STEPS.replace("IDLE", idle)).await;
        let run = bed.wait_until_finished_or_parked(600).await;
        assert_eq!(run.finished.map(|end| end.0), Some(Outcome::Undone), "{idle}");
    }
}

/// A playbook that leaves the member's arguments set if its `finally` step fails.
const SET_AND_RESET_ARGS_STEPS: &str = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: a
      host.service.set_args: {member: m2, args: {x: "1"}}
      finally: [{host.service.reset_args: {member: m2}}]
"#;

/// Covers requirements A6, E8, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn kill_does_not_hide_failed_cleanup() {
    let target =
        || three_member_cluster().fail_nth_call("host.service.reset_args", 1, ErrorKind::Tool);
    for n in 1.. {
        let bed =
            EngineHarness::start_with(target(), setup_with_steps(SET_AND_RESET_ARGS_STEPS)).await;
        bed.advance_secs(30).await;
        bed.gate.shut_after_commits(n, false);
        bed.lose_majority().await;
        let rest = tokio::select! {
            biased;
            () = bed.gate.wait_until_shut() => None,
            run = bed.wait_until_finished_or_parked(300) => Some(run),
        };
        if let Some(run) = rest {
            assert!(n > 4 && run.parked.is_some() && bed.target.has_leftover_changes("m2"));
            break;
        }
        advance_paused_clock(Duration::from_secs(1)).await;
        let bed = bed.crash_and_restart().await;
        let run = bed.wait_until_finished_or_parked(900).await;
        let well = run.finished.is_some_and(|end| end.0 == Outcome::Succeeded);
        assert!(!(well && bed.target.has_leftover_changes("m2")), "killed after commit {n}");
    }
}

/// A playbook whose rollback arguments cannot be evaluated once `m3` is gone.
const UNKNOWN_UNDO_ARGS_STEPS: &str = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: a
      host.service.mask: {member: m2}
      undo: [{host.service.unmask: {member: '${etcd.members["m3"].revision > 0 ? "m2" : "m3"}'}}]
    - name: b
      host.service.unmask: {member: m3}
"#;

/// Covers requirements A5, A6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unknown_undo_arguments_park_run() {
    for resumes in [false, true] {
        let target =
            three_member_cluster().fail_after_effect("host.service.mask", 1, ErrorKind::Timeout);
        let bed = lose_quorum_with_steps(target, UNKNOWN_UNDO_ARGS_STEPS).await;
        let run = bed.wait_until_finished_or_parked(300).await;
        let why = run.parked.clone().unwrap_or_else(|| panic!("{:?}", run.finished)).why;
        assert!(why.contains("step a") && why.contains("etcd.members"), "{why}");
        assert!(bed.target.has_leftover_changes("m2"));
        let verb = if resumes { OperatorCommand::Resume } else { OperatorCommand::Abandon };
        bed.command(verb(run.id, sample_attribution())).await.unwrap();
        bed.advance_secs(5).await;
        let run = bed.wait_until_finished_or_parked(300).await;
        let ended = run.finished.map(|end| end.0);
        assert_eq!(ended, (!resumes).then_some(Outcome::Failed), "asked again, it is still untold");
    }
}

/// A playbook that works on two members at a time, with two sequential steps for each.
const PARALLEL_LOOP_STEPS: &str = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: each
      foreach:
        in: '["m1", "m2", "m3"]'
        as: m
        mode: {parallel: 2}
        do:
          - name: args
            host.service.set_args: {member: "${m}", args: {x: "1"}}
            undo: [{host.service.reset_args: {member: "${m}"}}]
            finally: [{host.service.reset_args: {member: "${m}"}}]
          - name: again
            host.service.set_args: {member: "${m}", args: {x: "2"}}
"#;

/// Runs `PARALLEL_LOOP_STEPS` and kills quorate after its `n`th commit. Returns the harness and whether the kill
/// happened, which it does not if the run ends first.
async fn kill_during_parallel_loop(
    target: FakeTarget,
    n: usize,
    effects_too: bool,
) -> (EngineHarness, bool) {
    let bed = EngineHarness::start_with(target, setup_with_steps(PARALLEL_LOOP_STEPS)).await;
    bed.advance_secs(30).await;
    bed.gate.shut_after_commits(n, effects_too);
    bed.lose_majority().await;
    let killed = tokio::select! {
        biased;
        () = bed.gate.wait_until_shut() => true,
        _ = bed.wait_until_finished_or_parked(300) => false,
    };
    if !killed {
        return (bed, false);
    }
    advance_paused_clock(Duration::from_secs(1)).await;
    let bed = bed.crash_and_restart().await;
    bed.wait_until_finished_or_parked(900).await;
    (bed, true)
}

fn count_members_with_leftovers(bed: &EngineHarness) -> usize {
    ["m1", "m2", "m3"].iter().filter(|member| bed.target.has_leftover_changes(member)).count()
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn parallel_foreach_survives_any_kill() {
    for effects_too in [false, true] {
        for n in (1..).step_by(if effects_too { 3 } else { 1 }) {
            let (bed, killed) =
                kill_during_parallel_loop(three_member_cluster(), n, effects_too).await;
            let run = bed.wait_until_finished_or_parked(5).await;
            let ended = run.finished.map(|end| end.0);
            assert_eq!(
                (ended, count_members_with_leftovers(&bed)),
                (Some(Outcome::Succeeded), 0),
                "commit {n}"
            );
            if !killed {
                assert!(n > 20, "{n} commits");
                break;
            }
        }
    }
}

/// Covers requirements A1, A6, B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn parallel_failure_rolls_back_all_members() {
    for call in [1, 3, 6] {
        let failing =
            || three_member_cluster().fail_nth_call("host.service.set_args", call, ErrorKind::Tool);
        for n in (2..).step_by(5) {
            let (bed, killed) = kill_during_parallel_loop(failing(), n, false).await;
            let run = bed.wait_until_finished_or_parked(5).await;
            let ended = run.finished.map(|end| end.0);
            // An interrupted call is repeated, and may succeed the second time.
            let well = killed && ended == Some(Outcome::Succeeded);
            assert!(well || ended == Some(Outcome::Undone), "call {call}, commit {n}: {ended:?}");
            assert_eq!(count_members_with_leftovers(&bed), 0, "call {call}, commit {n}");
            if !killed {
                break;
            }
        }
    }
}

/// Covers requirements A6, E8 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resume_retries_failed_parallel_cleanup() {
    for call in 1..=3 {
        let target =
            three_member_cluster().fail_nth_call("host.service.reset_args", call, ErrorKind::Tool);
        let bed = lose_quorum_with_steps(target, PARALLEL_LOOP_STEPS).await;
        let run = bed.wait_until_finished_or_parked(300).await;
        assert!(run.parked.is_some(), "{:?}", run.finished);
        bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
        bed.advance_secs(5).await;
        let ended = bed.wait_until_finished_or_parked(300).await.finished.map(|end| end.0);
        assert_eq!(
            (ended, count_members_with_leftovers(&bed)),
            (Some(Outcome::Succeeded), 0),
            "call {call}"
        );
    }
}

/// Covers requirements A4, A6, E8, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn called_playbook_has_own_scope() {
    let part = "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: part, description: A \
                part.}\nspec:\n  destroys: nothing\n  params: {who: {type: member, required: \
                true}}\n  steps:\n    - name: args\n      host.service.set_args: {member: \
                \"${params.who}\", args: {x: \"1\"}}\n      finally: [{host.service.reset_args: \
                {member: \"${params.who}\"}}]\n  verify: 'steps.args.output.residue[0] == \
                \"args\"'\n";
    let steps = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: fix
      call: {playbook: part, with: {who: m2}}
      register: fixed
    - name: rest
      expect: {that: 'size(fixed.args.residue) == 1', message: "the part gave ${fixed.args.residue[0]}"}
    - name: kept
      host.service.set_args: {member: m3, args: {x: "1"}}
      finally: [{host.service.reset_args: {member: m3}}]
"#;
    let mut setup = setup_with_steps(steps);
    setup.rules.as_mut().unwrap().push(("part.yaml".into(), part.to_owned()));
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(300).await;
    bed.print_history().await;
    assert_eq!(run.finished.as_ref().map(|end| end.0), Some(Outcome::Succeeded));
    assert_eq!(count_members_with_leftovers(&bed), 0);
    let (part, own) = (run.step("fix.args").unwrap(), run.step("kept").unwrap());
    let finalizer = run.cleanup_entries.iter().find(|(key, _)| key.step.to_string() == "fix.args");
    assert!(finalizer.is_some_and(|(_, row)| row.at <= own.started_at) && part.order < own.order);
}

/// A rollback checks what the failed step did, which must not replace the step's original error.
/// Covers requirement A6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rollback_keeps_original_step_error() {
    let bed = EngineHarness::start(
        three_member_cluster().fail_nth_call("etcd.restore", 1, ErrorKind::Tool),
        Mode::Auto,
        1000,
    )
    .await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(run.finished.as_ref().map(|end| end.0), Some(Outcome::Undone));
    let StepStatus::Failed { failure, .. } = &run.step("restore").unwrap().status else { panic!() };
    assert!(failure.message.contains("injected failure of etcd.restore"), "{}", failure.message);
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn replay_without_snapshot_summarises_old_runs() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.wait_until_finished_or_parked(600).await;
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    bed.wait_until(3600, "it is closed", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.advance_secs(30).await;
    for _ in 0..1000 {
        bed.attest("m3", 60).await.unwrap();
    }
    let entries_alone: Arc<dyn Store> = with_an_unreadable_playbook(&bed.store).await;
    let folded = replay_all_streams(&entries_alone).await.unwrap();
    let runs = folded["c1"].state.runs.values();
    assert_eq!(runs.map(Run::is_summary).collect::<Vec<_>>(), [true]);
}

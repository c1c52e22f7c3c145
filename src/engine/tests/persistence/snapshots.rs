//! A snapshot gives the same state as the records that it covers.

use std::{sync::atomic::Ordering, time::Duration};

use crate::harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster};
use quorate_domain::{
    base::time::Time,
    inventory::Mode,
    journal::{
        cluster::ClusterState,
        record::Record,
        snapshot::{Snapshot, SummarizedIds},
    },
    run::{event::Outcome, state::Run},
};
use quorate_explain::{IncidentView, RunView, WhySubject, WhyView};
use quorate_store::{Entry, Fence, Store, StreamHead, StreamName};

fn c1_stream() -> StreamName {
    StreamName::Cluster("c1".into())
}

async fn journal_entries(bed: &EngineHarness) -> Vec<Entry> {
    bed.store.read(&c1_stream(), 0).await.unwrap()
}

async fn stream_head(bed: &EngineHarness) -> StreamHead {
    let heads = bed.store.streams().await.unwrap();
    heads.into_iter().find(|head| head.stream == c1_stream()).unwrap()
}

fn replay_entries(mut state: ClusterState, entries: &[Entry]) -> ClusterState {
    for entry in entries {
        state.next_position = entry.n;
        let record = Record::decode(&entry.kind, entry.ver, &entry.body).unwrap();
        state.apply(&record, entry.at).unwrap();
    }
    state
}

/// Reduces all finished incidents and runs in a state to summaries.
fn summarize_finished(mut state: ClusterState) -> ClusterState {
    let SummarizedIds { incidents, runs } =
        Snapshot::capture(&state, Time::default()).newly_summarized(&state);
    state.replace_with_summaries(&incidents, &runs);
    state
}

/// Runs one rebuild, then resolves its alert.
async fn rebuild_and_resolve() -> EngineHarness {
    rebuild_with_setup(HarnessConfig::new(Mode::Auto)).await
}

/// Like `rebuild_and_resolve`, with a retention of one hour.
async fn rebuild_with_short_retention() -> EngineHarness {
    let retention = Duration::from_hours(1);
    rebuild_with_setup(HarnessConfig { retention, ..HarnessConfig::new(Mode::Auto) }).await
}

async fn rebuild_with_setup(setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed.wait_until_finished_or_parked(900).await;
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    bed
}

/// Waits until the snapshot taken at startup has reduced the first run to a summary.
async fn wait_until_run_summarized(bed: &EngineHarness) {
    let is_brief =
        async |bed: &EngineHarness| bed.runs().await.first().is_some_and(Run::is_summary);
    bed.wait_until(60, "a snapshot", is_brief).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn snapshot_plus_tail_equals_full_replay() {
    let bed = rebuild_and_resolve().await;
    bed.lose_majority().await;
    bed.advance_secs(120).await;
    let entries = journal_entries(&bed).await;
    let whole = summarize_finished(replay_entries(ClusterState::default(), &entries));
    assert!(whole.losses.size() > 0 && whole.incidents.size() > 1 && !whole.follow_ups.is_empty());
    for cut in 0..=entries.len() {
        let (before, tail) = entries.split_at(cut);
        let state = replay_entries(ClusterState::default(), before);
        let at = before.last().map_or(Time::default(), |entry| entry.at);
        let bytes = Snapshot::capture(&state, at).encode().unwrap();
        let snapshot = Snapshot::decode(&bytes).unwrap();
        assert_eq!(snapshot.at, at);
        let mut open = before.to_vec();
        open.retain(|entry| snapshot.replay_positions.contains(&entry.n));
        assert_eq!(open.len(), snapshot.replay_positions.len());
        let open = replay_entries(ClusterState::default(), &open);
        let restored = snapshot.restore(open, state.next_position);
        assert_eq!(summarize_finished(restored.clone()), summarize_finished(state), "{cut}");
        assert_eq!(summarize_finished(replay_entries(restored, tail)), whole, "{cut}");
    }
}

#[tokio::test(start_paused = true)]
async fn startup_snapshot_serves_next_startup() {
    let bed = rebuild_and_resolve().await;
    let before = summarize_finished(bed.read_cluster_state(ClusterState::clone).await);
    let bed = bed.crash_and_restart().await;
    assert_eq!(summarize_finished(bed.read_cluster_state(ClusterState::clone).await), before);
    wait_until_run_summarized(&bed).await;
    assert_eq!(bed.read_cluster_state(ClusterState::clone).await, before);
    let compacted = stream_head(&bed).await.compacted;
    assert!(compacted > 60);
    // Delete the finished incident's records, to prove that it is read from the snapshot.
    let places =
        before.record_positions(&before.incidents.keys().copied().collect::<Vec<_>>(), &[]);
    bed.store.drop_entries(&c1_stream(), places).await.unwrap();
    let bed = bed.crash_and_restart().await;
    assert_eq!(stream_head(&bed).await.compacted, compacted);
    assert_eq!(bed.read_cluster_state(ClusterState::clone).await, before);
}

/// The views of a finished run and incident are the same before and after a snapshot.
#[tokio::test(start_paused = true)]
async fn summarised_history_is_recalled_in_full() {
    let shown = async |bed: &EngineHarness| {
        let (state, run) = (bed.handle.state(), bed.runs().await.swap_remove(0));
        let cell = state.cell("c1").unwrap();
        let (incident, id) = (run.incident, Some(run.id));
        let cell = bed.handle.load_full_history(cell, incident, id).await.unwrap();
        let mut run =
            RunView::detailed(&cell, cell.state.runs.get(&run.id).unwrap(), Time::default());
        run.problem.clear(); // It comes from the latest probe, not from the journal.
        let incident = cell.state.incidents.get(&incident.unwrap()).unwrap();
        let incident = IncidentView::detailed(Time::default(), &cell, incident);
        let question = WhySubject::Incident(incident.id);
        let mut about = question.resolve(state);
        about.cell = Some(cell);
        let why = WhyView::new(state, "x", &question, &about).unwrap();
        let runs = serde_json::to_value(&why.runs).unwrap();
        (serde_json::to_value(run).unwrap(), serde_json::to_value(incident).unwrap(), runs)
    };
    let bed = rebuild_and_resolve().await;
    let before = shown(&bed).await;
    assert!(before.0["steps"].as_array().is_some_and(|steps| steps.len() > 10));
    assert!(before.1["timeline"].as_array().is_some_and(|lines| lines.len() > 3));
    let bed = bed.crash_and_restart().await;
    wait_until_run_summarized(&bed).await;
    let after = shown(&bed).await;
    assert_eq!(after.0, before.0);
    assert_eq!(after.1, before.1);
    assert_eq!(after.2[0]["steps"], before.2[0]["steps"]);
}

/// A run continues after a kill in the same way with a snapshot as without. Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn open_run_survives_snapshots_and_kills() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig { budget: 0, ..HarnessConfig::new(Mode::Propose) },
    )
    .await;
    bed.lose_majority().await;
    let asked = bed.wait_for_approval_request().await;
    let mut bed = bed;
    for _ in 0..3 {
        let state = bed.read_cluster_state(ClusterState::clone).await;
        let n = state.next_position;
        let snapshot = Snapshot::capture(&state, bed.now()).encode().unwrap();
        bed.store.compact(&c1_stream(), n, Fence(u64::MAX), snapshot).await.unwrap();
        bed = bed.crash_and_restart().await;
        let run = bed.runs().await.swap_remove(0);
        assert_eq!((run.id, run.is_awaiting_approval()), (asked.id, true));
        assert_eq!(
            (run.plan.clone(), run.steps.clone()),
            (asked.plan.clone(), asked.steps.clone())
        );
        bed.advance_secs(30).await;
    }
    let run = bed.wait_for_approval_request().await;
    bed.approve(&run, Some(1000)).await.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.finished.map(|(outcome, ..)| outcome), Some(Outcome::Succeeded));
    assert_eq!(bed.target.effect_count("etcd.restore"), 1);
}

#[tokio::test(start_paused = true)]
async fn unreadable_snapshot_is_rebuilt_from_entries() {
    let bed = rebuild_and_resolve().await;
    let before = bed.read_cluster_state(ClusterState::clone).await;
    let end = stream_head(&bed).await;
    bed.store.compact(&c1_stream(), end.n - 3, end.fence, b"{\"ver\":1".to_vec()).await.unwrap();
    let bed = bed.crash_and_restart().await;
    assert_eq!(bed.read_cluster_state(ClusterState::clone).await, before);
    wait_until_run_summarized(&bed).await;
    let snapshot = stream_head(&bed).await.snapshot.unwrap();
    assert!(Snapshot::decode(&snapshot).is_ok());
}

/// Incidents and runs expire normally even if a snapshot covers them. Covers requirement B14 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn retention_applies_to_snapshotted_history() {
    let bed = rebuild_with_short_retention().await.crash_and_restart().await;
    wait_until_run_summarized(&bed).await;
    let entries = journal_entries(&bed).await.len();
    bed.advance_secs(3 * 3600).await;
    assert!(bed.runs().await.is_empty() && bed.incidents().await.is_empty());
    assert!(journal_entries(&bed).await.len() < entries - 60);
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(2 * 3600).await;
    assert!(bed.runs().await.is_empty() && bed.incidents().await.is_empty());
}

/// The number of journal entries about incidents and runs.
async fn count_incident_and_run_entries(bed: &EngineHarness) -> usize {
    let records = journal_entries(bed).await.into_iter();
    let records = records.map(|entry| Record::decode(&entry.kind, entry.ver, &entry.body).unwrap());
    records.filter(|record| matches!(record, Record::Run(_) | Record::Incident(_))).count()
}

/// Expired journal entries must still be deleted after a kill between two deletions, or a full disk at the first.
/// Covers requirement B14 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn failed_deletion_is_retried() {
    let bed = rebuild_with_short_retention().await;
    let begins =
        journal_entries(&bed).await.into_iter().filter(|entry| entry.kind == "run_started");
    bed.store.drop_entries(&c1_stream(), begins.map(|entry| entry.n).collect()).await.unwrap();
    let bed = bed.crash_and_restart().await;
    assert!(bed.runs().await.is_empty() && count_incident_and_run_entries(&bed).await > 60);
    bed.advance_secs(3 * 3600).await;
    assert_eq!(count_incident_and_run_entries(&bed).await, 0, "a run without its beginning");

    let bed = rebuild_with_short_retention().await;
    bed.gate.keeps_all.store(true, Ordering::SeqCst);
    bed.advance_secs(3 * 3600).await;
    assert!(bed.runs().await.is_empty() && count_incident_and_run_entries(&bed).await > 60);
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(2 * 3600).await;
    assert_eq!(count_incident_and_run_entries(&bed).await, 0, "after a restart");

    let bed = rebuild_with_short_retention().await;
    bed.gate.keeps_all.store(true, Ordering::SeqCst);
    bed.advance_secs(3 * 3600).await;
    bed.gate.keeps_all.store(false, Ordering::SeqCst);
    bed.advance_secs(3600).await;
    assert_eq!(count_incident_and_run_entries(&bed).await, 0, "at the next sweep");
}

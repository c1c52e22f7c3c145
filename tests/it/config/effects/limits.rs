//! The server's intervals and limits.

use std::{convert::identity, time::Duration};

use quorate::sim::{FakeTarget, FaultTiming, SimulatedMemberState};
use tokio::time::Instant;

use super::modelled::{ACTION, ModelledServer, entry_with, pass_seconds};

const SCHEDULE: &str = "schedule: {inspect: 30d}";

fn entries(count: usize, settings: &str) -> Vec<String> {
    (0..count).map(|index| entry_with(index, settings)).collect()
}

fn with_hanging_step(model: FakeTarget) -> FakeTarget {
    model.hang_nth_call(ACTION, 1, FaultTiming::Before)
}

fn with_slow_probes(model: FakeTarget) -> FakeTarget {
    model.set_probe_delay(Duration::from_millis(900));
    model
}

#[tokio::test(start_paused = true)]
async fn watch_every_sets_how_soon_a_fault_is_seen() {
    for (every, is_seen) in [("2s", true), ("1m", false)] {
        let settings = format!("watch: {{every: {every}}}");
        let server = ModelledServer::start(&settings, &entries(1, ""), identity).await;
        pass_seconds(1).await;
        assert_eq!(server.is_healthy(0), Some(true));
        server.models[0].set_member_state("m3", SimulatedMemberState::Stopped);
        pass_seconds(if is_seen { 3 } else { 30 }).await;
        assert_eq!(server.is_healthy(0), Some(!is_seen), "{every}");
        server.app.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn watch_concurrent_makes_probes_take_turns() {
    for (concurrent, expected) in [(1, 1..=3), (8, 8..=8)] {
        let settings = format!("watch: {{every: 1s, concurrent: {concurrent}}}");
        let server = ModelledServer::start(&settings, &entries(8, ""), with_slow_probes).await;
        pass_seconds(3).await;
        let probed = (0..8).filter(|index| server.is_healthy(*index).is_some()).count();
        assert!(expected.contains(&probed), "{probed} clusters with a limit of {concurrent}");
        server.app.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn scheduled_steps_use_half_of_runs_concurrent() {
    for (concurrent, expected) in [(2, 1), (6, 3)] {
        let settings = format!("runs: {{concurrent: {concurrent}}}");
        let server =
            ModelledServer::start(&settings, &entries(4, SCHEDULE), with_hanging_step).await;
        pass_seconds(60).await;
        assert_eq!(server.called().into_iter().filter(|is_called| *is_called).count(), expected);
        server.app.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_a_step_until_the_grace_ends() {
    for seconds in [0, 100] {
        let settings = format!("shutdown_grace: {seconds}s");
        let server =
            ModelledServer::start(&settings, &entries(1, SCHEDULE), with_hanging_step).await;
        pass_seconds(30).await;
        assert_eq!(server.called(), [true]);
        let began = Instant::now();
        server.app.stop().await.unwrap();
        let waited = began.elapsed().as_secs();
        assert!((seconds..seconds + 10).contains(&waited), "{waited}s instead of {seconds}s");
    }
}

#[tokio::test(start_paused = true)]
async fn finished_run_expires_after_the_retention() {
    for (retention, left) in [("1h", 0), ("3h", 1)] {
        let settings = format!("retention: {{finished: {retention}}}\nwatch: {{every: 5m}}");
        let server = ModelledServer::start(&settings, &entries(1, SCHEDULE), identity).await;
        pass_seconds(600).await;
        assert_eq!(server.run_count(), 1);
        pass_seconds(7200).await;
        assert_eq!(server.run_count(), left, "{retention}");
        server.app.stop().await.unwrap();
    }
}

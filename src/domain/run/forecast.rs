//! Estimates how long a run takes after its approval.
//!
//! The estimate is only displayed. Measurements on the same cluster take precedence over a calculation from the data
//! size.

use std::time::Duration;

use super::{event::Outcome, state::Run};
use crate::{
    base::{
        text,
        time::{Time, format_duration},
    },
    journal::routine::PlaybookRunHistory,
    rules::playbook::model::DestructionLevel,
};

/// How many recent runs the estimate uses. Older runs had a different data size.
const RECENT_RUNS_MAX: usize = 5;

/// The assumed disk and network throughput, that of a small cloud volume.
const BYTES_PER_SECOND: u64 = 50 << 20;

/// The assumed fixed time per member, regardless of data size. etcd takes 5 s to accept a learner, and a learner that
/// received a snapshot then accepts no clients for 7 s.
const OVERHEAD_PER_MEMBER: Duration = Duration::from_secs(12);

/// An estimated duration and its basis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The duration; `None` if there is no basis for an estimate.
    pub duration: Option<Duration>,
    /// The duration and its basis as display text.
    pub text: String,
}

/// Estimates the duration of `run`. `runs` are its cluster's runs, oldest first. `routines` are the histories of the
/// cluster's scheduled playbooks, which include the timings of drills.
pub fn forecast<'a>(
    run: &Run,
    runs: impl Iterator<Item = &'a Run>,
    routines: impl Iterator<Item = &'a PlaybookRunHistory>,
) -> Forecast {
    // Drills and the data size predict only the duration of a rebuild.
    let forecast_rebuild =
        || forecast_from_drills(routines).or_else(|| forecast_from_data_size(run));
    let is_rebuild = run.plan.destroys == DestructionLevel::Data;
    forecast_from_past_runs(run, runs)
        .or_else(|| is_rebuild.then(forecast_rebuild)?)
        .unwrap_or_else(|| {
            let limit = format_duration(run.plan.timeout);
            let text = format!("unknown (no earlier run on this cluster; the timeout is {limit})");
            Forecast { duration: None, text }
        })
}

fn forecast_from_past_runs<'a>(run: &Run, runs: impl Iterator<Item = &'a Run>) -> Option<Forecast> {
    let same_playbook = runs.filter(|other| other.plan.playbook == run.plan.playbook);
    let durations: Vec<Duration> = same_playbook.filter_map(successful_run_duration).collect();
    let recent = &durations[durations.len().saturating_sub(RECENT_RUNS_MAX)..];
    let longest = *recent.iter().max()?;
    let which = match recent.len() {
        1 => "the last run".to_owned(),
        count => format!("the longest of the last {count} runs"),
    };
    Some(forecast_with_basis(longest, &format!("measured: {which} on this cluster")))
}

/// The time from a successful run's approval, or its start, to its end. `None` if it was resumed in between, because
/// the time spent parked would distort the figure.
fn successful_run_duration(run: &Run) -> Option<Duration> {
    let (_, _, end) =
        run.finished.as_ref().filter(|(outcome, ..)| *outcome == Outcome::Succeeded)?;
    let from = run.approval.as_ref().map_or(run.started_at, |approval| approval.at);
    (run.exempt_from_timeout <= from.since(run.started_at)).then(|| end.since(from))
}

fn forecast_from_drills<'a>(
    routines: impl Iterator<Item = &'a PlaybookRunHistory>,
) -> Option<Forecast> {
    let drills =
        routines.filter_map(|history| history.succeeded_at.zip(history.measurements.recovery_ms));
    let (at, millis): (Time, u64) = drills.max()?;
    let took = Duration::from_millis(millis);
    let basis =
        format!("measured: the drill at {}, without stopping and starting members", text::time(at));
    Some(forecast_with_basis(took, &basis))
}

/// Estimates from the data size: the survivor's data is copied, restored and sent to each other member.
fn forecast_from_data_size(run: &Run) -> Option<Forecast> {
    let sizes = run
        .steps
        .iter()
        .filter_map(|(path, state)| run.plan.step(path)?.kind.reported_data_size(state.output()?));
    let (bytes, members) = (sizes.max()?, u32::try_from(run.plan.members.len()).ok()?);
    let transfer_seconds = bytes.saturating_mul(u64::from(members) + 1) / BYTES_PER_SECOND;
    let duration =
        Duration::from_secs(transfer_seconds).saturating_add(OVERHEAD_PER_MEMBER * members);
    let basis = format!(
        "estimated: {} of data at {}/s, plus {} for each of {members} members",
        text::bytes(bytes),
        text::bytes(BYTES_PER_SECOND),
        format_duration(OVERHEAD_PER_MEMBER)
    );
    Some(forecast_with_basis(duration, &basis))
}

fn forecast_with_basis(duration: Duration, basis: &str) -> Forecast {
    let shown = text::duration(duration.max(Duration::from_secs(1)));
    Forecast { duration: Some(duration), text: format!("about {shown} ({basis})") }
}

//! Remembers when each problem was first seen, because a probe shows only the present.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Problem, ProblemKind, ProblemSubject};
use crate::{
    base::{id::MemberName, text, time::Time},
    cell::Cell,
    journal::health::ClusterComponent,
    rules::response::RepairComponent,
};

/// A voter flaps if it has dropped out this often within [`FLAPPING_PERIOD`]. A rolling restart takes each out once.
const FLAPPING_DROPOUTS: usize = 3;
const FLAPPING_PERIOD: Duration = Duration::from_mins(15);

type OnsetKey = (ProblemKind, ProblemSubject);

/// The start of each problem that the last probes showed.
#[derive(Clone, Debug, Default)]
pub(in crate::cell) struct Onsets {
    /// `None` while there is no problem, which keeps healthy cells small.
    starts: Option<Arc<BTreeMap<OnsetKey, Time>>>,
    /// When voters dropped out within the last [`FLAPPING_PERIOD`], oldest first. Those of repairs are left out.
    dropouts: Vec<(MemberName, Time)>,
    /// Whether etcd has been probed since quorate started.
    has_probed_etcd: bool,
}

impl Onsets {
    fn start_of(&self, problem: &Problem) -> Option<Time> {
        self.starts.as_ref()?.get(&onset_key(problem)).copied()
    }

    /// Whether the last probe proved no quorum, even if a reload has discarded it since.
    pub(super) fn was_without_quorum(&self) -> bool {
        self.starts.as_ref().is_some_and(|starts| starts.contains_key(&WITHOUT_QUORUM))
    }
}

/// One outage is explained differently as its evidence changes, and keeps its start.
const WITHOUT_QUORUM: OnsetKey = (ProblemKind::EtcdUnknown, ProblemSubject::Cluster);

fn onset_key(problem: &Problem) -> OnsetKey {
    if problem.kind.is_without_quorum() {
        WITHOUT_QUORUM
    } else {
        (problem.kind, problem.subject.clone())
    }
}

impl Cell {
    /// Notes the problems that are new, and forgets those that have ended. Call this after every probe.
    pub(in crate::cell) fn update_onsets(&mut self, now: Time) {
        let mut problems = self.observed_problems(now);
        self.record_dropouts(&problems, now);
        self.apply_onsets(&mut problems);
        let starts: BTreeMap<_, _> =
            problems.iter().map(|one| (onset_key(one), one.since)).collect();
        let onsets = &mut self.probes.onsets;
        onsets.starts = (!starts.is_empty()).then(|| Arc::new(starts));
        onsets.has_probed_etcd |= self.probes.observation.is_some();
    }

    fn record_dropouts(&mut self, problems: &[Problem], now: Time) {
        let is_planned = || {
            self.state.control_plane_run().is_some_and(|run| !run.waits_for_operator())
                || self.is_paused_or_in_maintenance(now)
        };
        let new_dropouts = problems.iter().filter_map(|problem| {
            let ProblemSubject::Member(name) = &problem.subject else { return None };
            let is_new = problem.kind == ProblemKind::MemberDown
                && self.probes.onsets.start_of(problem).is_none();
            (is_new && !is_planned()).then(|| (name.clone(), now))
        });
        let new_dropouts: Vec<_> = new_dropouts.collect();
        let dropouts = &mut self.probes.onsets.dropouts;
        dropouts.retain(|(_, at)| now.since(*at) < FLAPPING_PERIOD);
        dropouts.extend(new_dropouts);
    }

    /// The problem of a voter that recovers within each grace period, and so is never repaired.
    pub(super) fn flapping_problem(&self, name: &MemberName, now: Time) -> Option<Problem> {
        let count = self.probes.onsets.dropouts.iter().filter(|(member, _)| member == name).count();
        (count >= FLAPPING_DROPOUTS).then(|| {
            let (cluster, period) = (self.name(), text::duration(FLAPPING_PERIOD));
            let summary = format!(
                "etcd member {name} in {cluster} has dropped out {count} times within {period}."
            );
            let subject = ProblemSubject::Member(name.clone());
            Problem::new(ProblemKind::MemberFlapping, subject, now, summary)
        })
    }

    /// Moves each problem's start back to when it was first seen.
    pub(super) fn apply_onsets(&self, problems: &mut [Problem]) {
        for problem in problems {
            let earlier =
                [self.probes.onsets.start_of(problem), self.start_before_restart(problem)];
            problem.since = earlier.into_iter().flatten().fold(problem.since, Time::min);
        }
    }

    /// For a problem that the first etcd probe finds, the start that the health record has kept.
    fn start_before_restart(&self, problem: &Problem) -> Option<Time> {
        if self.probes.onsets.has_probed_etcd || problem.kind.component()? != RepairComponent::Etcd
        {
            return None;
        }
        let record = self.state.health.get(&ClusterComponent::Etcd)?;
        let had_quorum = record.current.verdict == "degraded";
        let is_probed = self.probes.observation.is_some();
        (is_probed && had_quorum != problem.kind.is_without_quorum())
            .then(|| record.verdict_changed_at.unwrap_or(record.since))
    }
}

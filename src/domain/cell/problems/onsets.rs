//! Remembers when each problem was first seen, because a probe shows only the present.

use std::{collections::BTreeMap, sync::Arc};

use super::{Problem, ProblemKind, ProblemSubject};
use crate::{
    base::time::Time, cell::Cell, journal::health::ClusterComponent,
    rules::response::RepairComponent,
};

type OnsetKey = (ProblemKind, ProblemSubject);

/// The start of each problem that the last probes showed.
#[derive(Clone, Debug, Default)]
pub(in crate::cell) struct Onsets {
    /// `None` while there is no problem, which keeps healthy cells small.
    starts: Option<Arc<BTreeMap<OnsetKey, Time>>>,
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
        self.apply_onsets(&mut problems);
        let starts: BTreeMap<_, _> =
            problems.iter().map(|one| (onset_key(one), one.since)).collect();
        let onsets = &mut self.sight.onsets;
        onsets.starts = (!starts.is_empty()).then(|| Arc::new(starts));
        onsets.has_probed_etcd |= self.sight.look.is_some();
    }

    /// Moves each problem's start back to when it was first seen.
    pub(super) fn apply_onsets(&self, problems: &mut [Problem]) {
        for problem in problems {
            let earlier = [self.sight.onsets.start_of(problem), self.start_before_restart(problem)];
            problem.since = earlier.into_iter().flatten().fold(problem.since, Time::min);
        }
    }

    /// For a problem that the first etcd probe finds, the start that the health record has kept.
    fn start_before_restart(&self, problem: &Problem) -> Option<Time> {
        if self.sight.onsets.has_probed_etcd || problem.kind.component()? != RepairComponent::Etcd {
            return None;
        }
        let record = self.state.health.get(&ClusterComponent::Etcd)?;
        let had_quorum = record.is.verdict == "degraded";
        let is_probed = self.sight.look.is_some();
        (is_probed && had_quorum != problem.kind.is_without_quorum())
            .then(|| record.changed.unwrap_or(record.since))
    }
}

//! The problems of the server itself, and the one list of a cluster's problems that every view presents.

use std::collections::BTreeMap;

use crate::state::EngineState;
use quorate_domain::{
    base::{id::ClusterName, text},
    cell::{
        Cell,
        problems::{Problem, ProblemKind, ProblemSubject},
    },
    rules::response::Impact,
};
use quorate_targets::monitoring::notify::{Destinations, Severity};

/// What the notifier has found in its last check.
#[derive(Debug, Default)]
pub struct NotifierStatus {
    /// Whether no channel is configured.
    pub lacks_channel: bool,
    /// Where the channels lead.
    pub destinations: Destinations,
    /// A problem for each channel that fails.
    pub channels: Vec<Problem>,
    /// The problem of each cluster whose heartbeat alert is missing.
    pub heartbeats: BTreeMap<ClusterName, Problem>,
    /// For each cluster, the worst severity among the pages that `PagerDuty` or Alertmanager holds open.
    pub pages: BTreeMap<ClusterName, Severity>,
}

impl EngineState {
    /// The problems that affect every cluster.
    pub fn server_problems(&self) -> Vec<Problem> {
        let store = self.is_store_failing().then(|| {
            self.own_problem(ProblemKind::StoreFailing, "quorate cannot write to its store.".into())
        });
        store.into_iter().chain(self.notifier_status().channels.iter().cloned()).collect()
    }

    /// A cluster's problems together with the server's, the most urgent first.
    pub fn problems(&self, cell: &Cell) -> Vec<Problem> {
        let (name, notifier) = (cell.name(), self.notifier_status());
        let mut all = cell.problems(self.now());
        if notifier.lacks_channel
            && all.iter().any(|it| it.is_pressing() && it.impact != Impact::Upkeep)
        {
            all.push(self.own_problem(
                ProblemKind::NoChannel,
                "No notification channel is configured.".into(),
            ));
        }
        all.extend(self.why_stopped(name).map(|why| {
            let summary = format!("quorate has stopped managing {name}: {}", text::sentence(&why));
            self.own_problem(ProblemKind::Unmanaged, summary)
        }));
        all.extend(
            self.server_problems().into_iter().chain(notifier.heartbeats.get(name).cloned()),
        );
        all.sort_by_key(|it| (!it.kind.stops_quorate(), it.rank()));
        all
    }

    fn own_problem(&self, kind: ProblemKind, summary: String) -> Problem {
        Problem::new(kind, ProblemSubject::Cluster, self.now(), summary)
    }
}

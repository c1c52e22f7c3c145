//! Decides when an outage whose critical page is still open needs a new one.
//!
//! A pager does not wake the person who has acknowledged a page. They may have gone back to sleep once writes resumed,
//! or once they had approved a repair.

use std::{ops::RangeInclusive, time::Duration};

use serde::{Deserialize, Serialize};

use crate::faults::OutageItem;
use quorate_domain::{
    base::time::Time,
    cell::{
        Cell,
        problems::{Problem, ProblemKind},
    },
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long an operator must be needed again. A probe can lag behind the end of a repair.
const RELAPSE_DELAY: Duration = Duration::from_secs(10);
/// The most earlier pages that stay open. Older ones are resolved.
const EARLIER_PAGES_MAX: u32 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relapses {
    /// How many critical pages have followed the first.
    count: u32,
    /// When the last of them opened.
    paged_at: Option<Time>,
    /// Whether the outage has eased since then.
    has_eased: bool,
    /// Since when an operator has been needed again.
    needed_since: Option<Time>,
}

/// Whether clients are served again, or a repair that an operator has approved is working.
fn is_outage_eased(cell: &Cell, problems: &[Problem]) -> bool {
    // An incident stays open for a while after its fault.
    let mut observed = problems.iter().filter(|problem| problem.kind != ProblemKind::Incident);
    let run = cell.state.control_plane_run();
    !observed.any(|problem| Severity::of(problem) == Severity::Critical)
        || run.is_some_and(|run| run.approval.is_some() && !run.waits_for_operator())
}

impl Relapses {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The numbers of the critical pages that are open. The first page has the number 0.
    pub(crate) fn open_pages(&self) -> RangeInclusive<u32> {
        self.count.saturating_sub(EARLIER_PAGES_MAX)..=self.count
    }

    pub(crate) fn update(
        &mut self,
        (cell, problems): (&Cell, &[Problem]),
        items: &[OutageItem],
        now: Time,
    ) {
        let (paged_at, is_eased) =
            (*self.paged_at.get_or_insert(now), is_outage_eased(cell, problems));
        self.has_eased |= is_eased;
        let is_relapse = |item: &OutageItem| match item.kind() {
            Kind::Park => {
                let parked = item.notification.run(cell).and_then(|run| run.parked.as_ref());
                parked.is_some_and(|parked| parked.at > paged_at)
            }
            // The report of an earlier failure outlasts it.
            Kind::Failed => false,
            _ => self.has_eased && !is_eased && item.severity == Severity::Critical,
        };
        let is_needed = items.iter().any(|item| item.is_open() && is_relapse(item));
        self.needed_since = is_needed.then(|| self.needed_since.unwrap_or(now));
        if self.needed_since.is_some_and(|since| now.since(since) >= RELAPSE_DELAY) {
            *self = Self { count: self.count + 1, paged_at: Some(now), ..Self::default() };
        }
    }
}

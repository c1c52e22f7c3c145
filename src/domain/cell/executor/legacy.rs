//! Stops runs that began under store schema 1.

use super::{MadeProgress, RunExecutor};
use crate::run::{event::RunEvent, parking, state::Run};

impl RunExecutor<'_> {
    /// Rolls back or parks an open run that an earlier version of quorate started under store schema 1. Such a run
    /// cannot safely continue, because its steps do not notice what changed while quorate was stopped.
    pub(super) fn halt_legacy_run(&mut self, run: &Run) -> MadeProgress {
        if !run.plan.is_legacy || run.unwind.is_some() {
            return false;
        }
        if run.point_of_no_return.is_none() {
            let why = "An earlier version of quorate started this run without today's safety checks. It is rolled \
                       back. That version recorded too little to prove that a member is gone, so power off \
                       each lost member and attest that it is lost. A new run then \
                       starts";
            self.cancel(run.id, why);
            return true;
        }
        let (id, cluster) = (run.id, self.draft.cell.name());
        let why = format!(
            "An earlier version of quorate started this run, and it is past its point of no return. Its remaining \
             steps would stop and wipe members that someone has added back since. Check `quorate clusters {cluster}`. \
             If nobody has changed the members, run `quorate resume {id} --reason '…'`. Otherwise run `quorate abandon \
             {id} --reason '…'`."
        );
        self.record_run_event(
            id,
            RunEvent::RunParked { why, pending_cleanup: parking::pending_cleanup_lines(run) },
        );
        true
    }
}

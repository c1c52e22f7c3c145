//! Cancels all effects of one cell, which then return nothing.

use tokio_util::sync::CancellationToken;

/// What ends the effects of one cell.
#[derive(Clone, Debug)]
pub(crate) struct CellCancel {
    pub(crate) looks: CancellationToken,
    pub(crate) calls: CancellationToken,
    /// Cancelled while an incident or a run waits for the looks.
    pub(crate) hurry: CancellationToken,
}

impl CellCancel {
    /// Says whether an incident or a run waits for the looks; one that is under way learns at once that
    /// it does.
    pub(crate) fn set_urgent(&mut self, is_urgent: bool) {
        if is_urgent {
            self.hurry.cancel();
        } else if self.hurry.is_cancelled() {
            self.hurry = CancellationToken::new();
        }
    }

    /// Ends them.
    pub(crate) fn cancel(&self) {
        self.looks.cancel();
        self.calls.cancel();
    }
}

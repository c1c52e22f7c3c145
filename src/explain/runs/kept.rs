//! The API view of the data that a run retains on hosts. It comes from the journal, without contacting any host.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{id::RunId, time::Time},
    cell::Cell,
    journal::kept::RetainedMemberFiles,
};

/// Data that a run retains on hosts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = KeptView)]
pub struct RetainedDataView {
    /// The data of each member.
    #[schema(value_type = Vec<crate::schemas::RetainedData>)]
    pub aside: Vec<RetainedMemberFiles>,
    /// `kept`, `removing` or `removed`.
    pub state: String,
    /// Why it cannot be removed now.
    pub why: Option<String>,
    /// The user and reason of the last removal request.
    pub ordered: Option<String>,
    /// Why the removal stopped early.
    pub stopped: Option<String>,
}

impl RetainedDataView {
    pub(crate) fn for_run(cell: &Cell, run: RunId, now: Time) -> Option<Self> {
        let kept = cell.state.retained_files.get(&run)?;
        let state = match (kept.has_remaining_files(), kept.is_removal_pending()) {
            (true, false) => "kept",
            (true, true) => "removing",
            (false, _) => "removed",
        };
        Some(Self {
            aside: kept.members.clone(),
            state: state.into(),
            why: cell.why_cleanup_is_blocked(run, now).filter(|_| kept.has_remaining_files()),
            ordered: kept.removal_request.as_ref().map(|(by, reason)| format!("{by}: {reason}")),
            stopped: kept.removal_stopped.as_ref().map(|(_, why)| why.clone()),
        })
    }
}

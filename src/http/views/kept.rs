//! What a run keeps on the hosts, as the journal has it: no host is asked.

use serde::{Deserialize, Serialize};

use quorate_domain::{
    base::{id::RunId, time::Time},
    cell::Cell,
    journal::kept::Aside,
};

/// What a run keeps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeptView {
    /// By member.
    pub aside: Vec<Aside>,
    /// `kept`, `removing` or `removed`.
    pub state: String,
    /// Why it cannot be removed now.
    pub why: Option<String>,
    /// Who last had it removed, and why.
    pub ordered: Option<String>,
    /// Why that came to an end before all was gone.
    pub stopped: Option<String>,
}

impl KeptView {
    pub(super) fn of(cell: &Cell, run: RunId, now: Time) -> Option<Self> {
        let kept = cell.state.kept.get(&run)?;
        let state = match (kept.is_there(), kept.is_going()) {
            (true, false) => "kept",
            (true, true) => "removing",
            (false, _) => "removed",
        };
        Some(Self {
            aside: kept.aside.clone(),
            state: state.into(),
            why: cell.why_kept(run, now).filter(|_| kept.is_there()),
            ordered: kept.ordered.as_ref().map(|(by, reason)| format!("{by}: {reason}")),
            stopped: kept.stopped.as_ref().map(|(_, why)| why.clone()),
        })
    }
}

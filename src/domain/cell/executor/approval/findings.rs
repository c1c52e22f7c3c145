//! What an approval request says about the fault that it repairs, beyond the verdict.

use crate::{base::text, cell::Cell, run::state::Run};

impl Cell {
    /// Sentences that list the pods that are stuck on the run's nodes, and quote why the members that it replaces cannot
    /// start.
    pub(super) fn repair_findings(&self, run: &Run) -> Vec<String> {
        let nodes = run.plan.nodes.keys();
        let pods = nodes.filter_map(|name| self.node(name.as_str())?.describe_stuck_pods(name));
        let damaged = self.damaged_members().into_iter();
        let damaged = damaged.filter(|(name, _)| run.plan.members_at_risk.contains(name));
        pods.chain(damaged.map(|(name, error)| {
            format!(
                "{name} cannot start: {} Its data is moved aside and kept.",
                text::sentence(&error)
            )
        }))
        .collect()
    }
}

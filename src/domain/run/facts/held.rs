//! Determines which members a run currently keeps stopped. This differs from the run's `quiesced` list of members that
//! it has stopped, masked or moved, because a member can stay on that list after it is unmasked.

use crate::{
    base::id::MemberName,
    rules::{action::ChangeScope, playbook::model::StepKind},
    run::{
        lists,
        state::{Run, StepRun},
    },
};

impl Run {
    /// Whether the run's last change to the member's service was to stop or mask it.
    pub fn keeps_down(&self, member: &MemberName) -> bool {
        let is_about = |row: &StepRun| row.args["member"] == member.as_str();
        let last = lists::started_steps(self).into_iter().find_map(|(row, at)| {
            let StepKind::Action(call) = &at.step.kind else { return None };
            (call.traits.changes == ChangeScope::Service && is_about(row)).then_some((row, call))
        });
        last.is_some_and(|(row, call)| {
            let may_free = |entry: &StepRun| is_about(entry) && entry.at >= row.at;
            call.traits.quiesces && row.output().is_some() && !self.entries.values().any(may_free)
        })
    }
}

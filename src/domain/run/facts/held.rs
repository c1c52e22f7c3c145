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
    /// Whether the run's last change to the member's service was a completed stop or mask, and no `undo` or `finally`
    /// entry has targeted the member since.
    pub fn keeps_down(&self, member: &MemberName) -> bool {
        let targets_member = |state: &StepRun| state.args["member"] == member.as_str();
        let last = lists::started_steps(self).into_iter().find_map(|(state, located)| {
            let StepKind::Action(call) = &located.step.kind else { return None };
            (call.traits.changes == ChangeScope::Service && targets_member(state))
                .then_some((state, call))
        });
        last.is_some_and(|(state, call)| {
            let may_have_restarted =
                |entry: &StepRun| targets_member(entry) && entry.at >= state.at;
            call.traits.takes_member_out_of_service
                && state.output().is_some()
                && !self.cleanup_entries.values().any(may_have_restarted)
        })
    }
}

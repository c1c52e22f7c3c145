//! What a roll-back would undo: the changes to the keys, and the lost writes.

use crate::{
    cell::Cell,
    etcd::{
        backups::PrefixChanges,
        recovery::loss::{Loss, LossUpperBound, LossWindow, UnboundedReason},
    },
    rules::{action::Role, output::SurvivorChoice},
    run::state::Run,
    safety::ActionHistory,
};

impl Cell {
    /// How the run's backup differed from the running cluster. `None` if they were not compared.
    pub(super) fn key_changes(
        &self,
        run: &Run,
        chosen: &SurvivorChoice,
    ) -> Option<Vec<PrefixChanges>> {
        let history = ActionHistory::of(run, &self.setup.catalogue);
        let tried = history.output(Role::TryBackup, chosen.member.as_str())?;
        serde_json::from_value(tried.get("changes")?.clone()).ok()
    }

    /// The loss of a roll-back to the `chosen` backup. It is exact once the run has kept the replaced state.
    pub(super) fn roll_back_loss(&self, run: &Run, chosen: &SurvivorChoice) -> Loss {
        let history = ActionHistory::of(run, &self.setup.catalogue);
        let estimate = self.verdict_context().expected_loss(&chosen.data);
        let estimate = estimate.unwrap_or_else(|| Loss::with_unknown_bounds(&chosen.data));
        let kept = history.kept_state().and_then(|(_, kept)| kept["revision"].as_i64());
        let last_seen = kept.unwrap_or(estimate.last_seen);
        let lost = u64::try_from(last_seen - chosen.data.revision.max(1)).unwrap_or(0);
        let stopped: Vec<_> = run.quiesced.keys().filter(|_| kept.is_some()).cloned().collect();
        let (lower, upper) = match kept {
            _ if chosen.may_have_other_history => {
                (0, LossUpperBound::Unknown(UnboundedReason::OtherHistory))
            }
            Some(_) => (lost, LossUpperBound::Read { most: lost, logs: stopped.clone() }),
            None => (lost, LossUpperBound::Unknown(UnboundedReason::StillServing)),
        };
        let from = chosen.backup.as_ref().and_then(|backup| backup.started_at);
        Loss {
            lower,
            upper,
            window: LossWindow {
                from: from.or(estimate.window.from).filter(|_| !chosen.may_have_other_history),
                until: kept.and(history.last_stop_at()),
            },
            closed: stopped,
            last_seen,
            clients: estimate.clients,
            kept_backup: Some(run.id),
            ..Loss::with_unknown_bounds(&chosen.data)
        }
    }
}

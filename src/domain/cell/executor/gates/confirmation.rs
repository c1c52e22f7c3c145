//! Confirms a user's own alert again before the run's first change. Its approval may be hours old.

use super::{Blocked, Gates};
use crate::rules::action::Changes;

impl Gates<'_, '_> {
    pub(super) fn check_alert_confirmed(&mut self) -> Result<(), Blocked> {
        let Self { run, action, .. } = *self;
        let (cell, now) = (&self.executor.draft.cell, self.executor.draft.now);
        let is_open = run
            .incident
            .and_then(|id| cell.state.incidents.get(&id))
            .is_some_and(|one| one.closed.is_none());
        let aim = cell.aim_of(run);
        let Some(response) = aim.response.filter(|one| is_open && one.about.is_own()) else {
            return Ok(());
        };
        if !action.traits.changes.is_of_cluster()
            || run.past_return.is_some()
            || run.has_changed(Changes::is_of_cluster)
        {
            return Ok(());
        }
        cell.fresh_sample(&aim.subject, now).ok_or(Blocked::Waiting)?;
        if cell.is_confirmed(response, &aim.subject, None, now) {
            return Ok(());
        }
        let (_, why) = aim.domain().verdict(cell, &aim.subject);
        self.executor.cancel(run.id, &format!("The alert is no longer confirmed: {why}."));
        Err(Blocked::Changed)
    }
}

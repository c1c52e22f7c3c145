//! What is asked before a member is stopped, masked or emptied on a decision that is not of this moment.
//!
//! While quorate was away, the run was parked or a try was cut off, people may have finished the repair by hand. What
//! was begun is never skipped, for it may yet take effect, and its undo and finalizers have to stay: it fails.

use super::{Draft, Moved, cancel::gives_back};
use crate::domain::{
    cell::variables::missing,
    rules::{
        action::{ErrorKind, Failure},
        playbook::model::ActionCall,
    },
    run::{state::Run, todo::At},
};

impl Draft {
    /// Whether a step may take a member down now. `Err`: come again.
    pub(super) fn may_fence(
        &mut self,
        run: &Run,
        at: &At<'_>,
        call: &ActionCall,
    ) -> Result<(), Moved> {
        let was_begun = run.steps.get(&at.path).is_some_and(|row| row.started);
        if !call.traits.fences || !(was_begun || self.cell.driving.is_taken_up) {
            return Ok(());
        }
        let fresh = self.fresh();
        // the cell's own looks would find that, too, but none has to come in before this step
        if gives_back(run) {
            let look = self.look_since(run, fresh).ok_or(false)?;
            if look.is_some_and(|look| self.give_back(run.id, &look)) {
                return Err(true);
            }
        }
        if let Some(when) = at.step.when.as_ref().filter(|_| was_begun) {
            let why = match self.truth(run, Some(at), when, fresh, &[]).ok_or(false)? {
                Ok(true) => None,
                Ok(false) => Some("holds no more".to_owned()),
                Err(error) => {
                    Some(format!("cannot be evaluated ({} is not known)", missing(&error)))
                }
            };
            if let Some(why) = why {
                let text = format!(
                    "it was begun and is not done again, for its `when` {why}: {}. Look at the cluster: people \
                     may have done the rest",
                    when.source()
                );
                self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, text));
                return Err(true);
            }
        }
        self.cell.driving.is_taken_up = false;
        Ok(())
    }
}

//! The checks that an action step must pass, whatever its playbook says.
//!
//! A step passes [`Gates::before_read`], has its target's state read, passes [`Gates::before_start`], and then acts.

mod confirmation;
mod fencing;
mod no_return;
mod revalidate;
mod safety;

use super::{
    Executor,
    approval::{Consent, asks_before},
};
use crate::{
    base::{id::MemberName, time::Time},
    cell::effect::Place,
    etcd::probe::evidence::MemberEvidence,
    inventory::Mode,
    rules::{
        action::{Call, Changes},
        expr::Value,
        playbook::model::{ActionCall, Destroys, Show},
    },
    run::{state::Run, todo::At},
};

/// Why a step does not proceed in this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocked {
    /// It waits for a probe or a timer.
    Waiting,
    /// The gate changed the run, for example by cancelling it. The executor takes another turn at once.
    Changed,
}

/// The terms on which a step may start.
pub(super) struct Clearance {
    /// At the point of no return: when the final probe becomes too old.
    pub(super) begin_by: Option<Time>,
    /// For any other change to etcd: when the decision to make it becomes too old.
    pub(super) stale_at: Option<Time>,
    /// The last readings of the member that the step takes down.
    pub(super) quiesced: Option<(MemberName, Box<MemberEvidence>)>,
    /// The WAL position of the member whose data the step copies, if the playbook did not read it.
    pub(super) wal: Option<Value>,
}

/// The gates of one action step.
pub(super) struct Gates<'s, 'd> {
    pub(super) executor: &'s mut Executor<'d>,
    pub(super) run: &'s Run,
    pub(super) at: &'s At<'s>,
    pub(super) action: &'s ActionCall,
}

impl Gates<'_, '_> {
    /// The gates before the step's arguments are evaluated and its target is read.
    pub(super) fn before_read(mut self) -> Result<(), Blocked> {
        self.check_wanted()?;
        self.check_alert_confirmed()?;
        self.check_expectations()?;
        self.check_fenced_hosts()?;
        self.check_no_second_cluster()?;
        self.check_approval()?;
        self.check_fence()
    }

    /// The gates just before the step is journalled as started. Its target was read at `since`.
    pub(super) fn before_start(mut self, call: &Call, since: Time) -> Result<Clearance, Blocked> {
        // Reading the target may have taken long.
        self.check_wanted().inspect_err(|_| self.forget_call())?;
        self.check_weak_guard(call)?;
        let stale_at = self.check_freshness()?;
        let wal = self.check_safety(call)?;
        let begin_by = self.check_final_probe(since)?;
        let Self { executor, run, at, action } = self;
        let quiesced =
            if action.traits.quiesces { executor.quiesced_by(run, at, call)? } else { None };
        Ok(Clearance { begin_by, stale_at, quiesced, wal })
    }

    /// Drops the call that was prepared for this step.
    fn forget_call(&mut self) {
        self.executor.draft.cell.driving.under_way.remove(&Place::Step(self.at.path.clone()));
    }

    /// Cancels a run that is no longer allowed, because whoever paused the cluster may be working on its members. A run
    /// that destroys nothing continues once it has changed something.
    fn check_wanted(&mut self) -> Result<(), Blocked> {
        let Self { run, action, .. } = *self;
        if run.past_return.is_some()
            || self.executor.draft.cell.aim_of(run).about.is_of_kubernetes()
        {
            return Ok(());
        }
        let is_to_ask = run.plan.destroys != Destroys::Nothing
            && run.incident.is_some()
            && run.consent().is_none()
            && !self.executor.draft.cell.aim_of(run).has_rung(&run.plan, Mode::Auto)
            && (run.mode.into(), self.executor.draft.cell.inventory().mode)
                == (Mode::Auto, Mode::Propose);
        let asks = || {
            is_to_ask.then(|| {
                "the mode changed to `propose`, so the next run needs an approval".to_owned()
            })
        };
        let begins = action.traits.changes.is_of_cluster()
            && !run.has_changed(Changes::is_of_cluster)
            && !run.plan.is_routine();
        let halted = || self.executor.why_halted(run).filter(|_| begins);
        let Some(why) = self.executor.why_unwanted(run).or_else(asks).or_else(halted) else {
            return Ok(());
        };
        self.executor.cancel(run.id, &why);
        Err(Blocked::Changed)
    }

    /// Requests approval before the first change to the cluster, if the playbook does not request it itself.
    fn check_approval(&mut self) -> Result<(), Blocked> {
        let Self { run, at, action, .. } = *self;
        if !asks_before(run, at, action, self.executor.denial(run).is_some()) {
            return Ok(());
        }
        match self.executor.consent(run, at, &Show::ALL) {
            Consent::Given { .. } => Ok(()),
            Consent::Asked => Err(Blocked::Changed),
            Consent::Later => Err(Blocked::Waiting),
        }
    }
}

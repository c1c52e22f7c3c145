//! Stops runs that began under store schema 1.

use super::{Draft, Moved};
use crate::{
    cell::effect::Place,
    rules::{
        action::{Call, ErrorKind, Failure},
        playbook::{
            model::{ActionCall, Arg},
            parse::FenceGuard,
        },
    },
    run::{event::RunEvent, parking, state::Run, todo::At},
};

impl Draft {
    /// Rolls back or parks an open schema 1 run. Its steps do not notice what changed while quorate was stopped.
    pub(super) fn halt_legacy_run(&mut self, run: &Run) -> Moved {
        if !run.plan.is_legacy || run.unwind.is_some() {
            return false;
        }
        if run.past_return.is_none() {
            let why = "An earlier version of quorate started this run without today's safety checks. It is rolled \
                       back. That version recorded too little to prove that a member is gone, so power off \
                       each lost member and run `quorate attest CLUSTER MEMBER --gone --despite-data`. A new run then \
                       starts";
            self.cancel(run.id, why);
            return true;
        }
        let (id, cluster) = (run.id, self.cell.name());
        let why = format!(
            "An earlier version of quorate started this run, and it is past its point of no return. Its remaining \
             steps would stop and wipe members that someone has added back since. Check `quorate clusters {cluster}`. \
             If nobody has changed the members, run `quorate resume {id} --reason …`. Otherwise run `quorate abandon \
             {id} --reason …`."
        );
        self.record(id, RunEvent::RunParked { why, armed: parking::armed(run) });
        true
    }

    /// Refuses to fence a member before the approval just because its client port does not answer quorate (Q227).
    pub(super) fn check_legacy_guard(
        &mut self,
        run: &Run,
        at: &At<'_>,
        action: &ActionCall,
        call: &Call,
    ) -> Result<(), Moved> {
        if !action.traits.fences || run.approval.is_some() || run.passed_digest().is_some() {
            return Ok(());
        }
        let (Some(when), Some(Arg::Template(member)), Some(name)) =
            (&at.step.when, action.args.get("member"), call.text("member"))
        else {
            return Ok(());
        };
        if FenceGuard::of(when.source(), member.source()) != FenceGuard::NotServing {
            return Ok(());
        }
        let look = self.look_since(run, self.fresh()).ok_or(false)?;
        let state = look.as_ref().and_then(|look| look.judgement.members.get(name));
        if state.is_some_and(|state| state.quiet == Some(true) || state.alive == Some(false)) {
            return Ok(());
        }
        let message = format!(
            "{name} does not answer quorate but may still serve other clients, so it is not stopped before the \
             approval. Restore quorate's access to its client port, or update the playbook (see warning Q227)"
        );
        self.cell.driving.under_way.remove(&Place::Step(at.path.clone()));
        self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, message));
        Err(true)
    }
}

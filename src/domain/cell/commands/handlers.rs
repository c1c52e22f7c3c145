//! Executes an operator's command or refuses it with a reason.
//!
//! The `http` crate has already checked the caller's role.

use super::{
    CommandHandler,
    types::{Order, OrderError, Reply, Ticket},
};
use crate::{
    base::id::RunId,
    cell::effect::Effect,
    journal::record::{Acknowledged, Attribution, Paused, Record},
    rules::{
        action::{ErrorKind, Failure},
        playbook::model::Destroys,
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        parking, resume,
        state::Run,
    },
};

fn conflict(run: &Run, message: impl Into<String>) -> OrderError {
    OrderError::Conflict { message: message.into(), run: Some(run.id) }
}

impl CommandHandler<'_> {
    /// Does what a person wants, or says why not. The answer goes out once it is durable.
    pub(in crate::cell) fn order(&mut self, ticket: Ticket, order: Order) {
        if matches!(order, Order::Look(_)) {
            self.draft.observer().look_for(ticket);
            return;
        }
        if matches!(order, Order::Examine(_)) {
            self.draft.observer().examine_for(ticket);
            return;
        }
        let result = self.execute(order);
        if result.is_ok() {
            self.draft.observer().look_soon(); // what was said is evidence
            self.draft.incidents().decide_all();
        }
        let result = result.map(|text| Reply { text });
        self.draft.effects.push(Effect::Answer(ticket, result));
    }

    fn execute(&mut self, order: Order) -> Result<String, OrderError> {
        match order {
            Order::Approve { run, said, digest, max_loss } => {
                self.approve(run, said, digest.as_deref(), max_loss)
            }
            Order::Deny(run, said) => {
                let asked = self.run(run)?;
                if !asked.is_asking() {
                    let text = format!("{run} asks nothing: it is {}", asked.state());
                    return Err(conflict(asked, text));
                }
                let event = RunEvent::Denied { by: said.by, reason: said.reason };
                if asked.past_return.is_some() {
                    let what =
                        "is denied past its point of no return, and parks: resumed, it asks again";
                    return Ok(self.append(run, event, what));
                }
                let again = self.draft.incidents().asks_again(run).map_or(String::new(), |again| {
                    let cluster = self.draft.cell.name();
                    format!(
                        "; while this lasts the question comes again, not before {again}: `quorate pause \
                         {cluster} --reason '…'` stops it"
                    )
                });
                let what = format!("is denied; what was done is taken back{again}");
                Ok(self.append(run, event, &what))
            }
            Order::Resume(run, said) => {
                let (parked, entry) = (self.parked(run)?, self.draft.cell.inventory());
                let has_moved = !self.draft.cell.setup.is_retired && !parked.plan.fits(entry);
                // Recording its places also marks a legacy run as checked by an operator.
                let adopts = parked.plan.is_legacy && parked.past_return.is_some();
                let places = (has_moved || adopts).then(|| parked.plan.places_in(entry));
                let retry = resume::retry(parked);
                let event =
                    RunEvent::RunResumed { by: said.by, reason: said.reason, retry, places };
                let what = if has_moved {
                    "goes on, with the members and places that the entry names now"
                } else {
                    "goes on"
                };
                Ok(self.append(run, event, what))
            }
            Order::Abandon(run, said) => self.abandon(run, &said),
            Order::Clean(run, said) => self.draft.cleaner().clean(run, said),
            Order::Ack(loss, said) => {
                if !self.draft.cell.state.losses.contains_key(&loss) {
                    return Err(OrderError::NotFound(format!("loss {loss}")));
                }
                self.draft.write(Record::LossAcknowledged(Acknowledged { loss, said }));
                Ok(format!("{loss} is acknowledged"))
            }
            Order::Attest { member, said, terms, .. } => self.attest(member, said, terms),
            Order::Revoke(_, member, said) => self.revoke(member, &said),
            Order::Pause { said, lasts, .. } => {
                let until = lasts.map(|lasts| self.draft.now.after(lasts));
                self.draft.write(Record::Paused(Paused { said, until }));
                let text = until.map_or("until unpaused".into(), |until| format!("until {until}"));
                Ok(format!("{} is paused {text}", self.draft.cell.name()))
            }
            Order::Unpause(_, said) => {
                self.draft.write(Record::Unpaused(said));
                Ok(format!("{} is no longer paused", self.draft.cell.name()))
            }
            Order::Run(by_hand) => self.run_by_hand(*by_hand),
            // answered by what they ask for
            Order::Look(_) | Order::Examine(_) => Ok(String::new()),
        }
    }

    fn approve(
        &mut self,
        run: RunId,
        said: Attribution,
        digest: Option<&str>,
        max_loss: Option<u64>,
    ) -> Result<String, OrderError> {
        let found = self.run(run)?;
        let Some((_, ask)) = found.ask.as_ref().filter(|_| found.is_asking()) else {
            return Err(conflict(found, format!("{run} asks nothing: it is {}", found.word())));
        };
        if ask.until <= self.draft.now {
            let text = format!("the question ended unanswered at {}", ask.until);
            return Err(OrderError::Gone(text));
        }
        if let Some(why) = self.draft.cell.makes_way(found, self.draft.now) {
            return Err(OrderError::Gone(format!("the question is taken back: {why}")));
        }
        if digest.is_some_and(|digest| *digest != ask.digest) {
            let text = "what is asked changed since you looked; look at the run again";
            return Err(OrderError::Gone(text.into()));
        }
        let event = RunEvent::Approved {
            by: said.by,
            reason: said.reason,
            digest: ask.digest.clone(),
            max_loss: max_loss.or(ask.loss.as_ref().and_then(|loss| loss.upper.most())),
        };
        Ok(self.append(run, event, "is approved"))
    }

    fn abandon(&mut self, run: RunId, said: &Attribution) -> Result<String, OrderError> {
        let found = self.run(run)?;
        if found.plan.is_routine() && found.is_active() && found.unwind.is_none() {
            // a backup or a drill has changed nothing of the cluster, and may take long
            self.draft.executor().cancel(run, &format!("given up by {}: {}", said.by, said.reason));
            return Ok(format!("{run} is given up"));
        }
        let parked = self.parked(run)?;
        let undo = parked.past_return.is_none() && !self.draft.cell.is_built_in_use(parked);
        let is_nowhere =
            self.draft.cell.setup.is_retired && self.draft.cell.inventory().etcd.members.is_empty();
        // What is only ours, like a claim, binds nobody for long.
        let mut left = parking::left(parked).into_iter();
        let changes = undo && left.any(|(_, entry)| entry.call.traits.changes.is_of_cluster());
        let may_serve = !self.draft.cell.setup.is_retired
            && self.draft.cell.look().is_none_or(|look| {
                !look.judgement.lacks_quorum() || look.evidence.voters.is_some()
            });
        let is_rebuild = parked.plan.destroys == Destroys::Data;
        if changes && is_rebuild && may_serve && !parked.plan.fits(self.draft.cell.inventory()) {
            let message = "the entry names other members or places than when the run acted, and a cluster may take \
                writes there: its members would be masked and their data moved. Put the entry back, then abandon the run";
            return Err(OrderError::Conflict { message: message.into(), run: Some(run) });
        }
        if changes && is_nowhere {
            let message = format!(
                "cluster {} is not in the inventory any more, and where its members are is not known: \
                 nothing could be taken back; put its entry back, then abandon the run",
                self.draft.cell.name()
            );
            return Err(OrderError::Conflict { message, run: Some(run) });
        }
        let mut message = format!("given up by {}: {}", said.by, said.reason);
        let cause = parked.unwind.as_ref().filter(|unwind| !unwind.is_given_up());
        message
            .extend(cause.map(|cause| format!(". It had turned back: {}", cause.failure.message)));
        let failure = Failure::new(ErrorKind::Denied, message);
        let event = RunEvent::UnwindStarted { outcome: Outcome::Parked, failure, undo };
        if !undo {
            self.draft.executor().record_rebuild_loss(run);
        }
        let what = if undo {
            "is given up; what it did is taken back as far as that can be done, and the rest is listed with it"
        } else {
            "is given up; its finalizers run, and what is left to do by hand is listed with it"
        };
        Ok(self.append(run, event, what))
    }

    fn run(&self, run: RunId) -> Result<&Run, OrderError> {
        let found = self.draft.cell.state.runs.get(&run);
        found.ok_or_else(|| OrderError::NotFound(format!("run {run}")))
    }

    fn parked(&self, run: RunId) -> Result<&Run, OrderError> {
        let found = self.run(run)?;
        if found.parked.is_some() {
            return Ok(found);
        }
        Err(conflict(found, format!("{run} is not parked: it is {}", found.word())))
    }

    /// Adds an event of a run.
    fn append(&mut self, run: RunId, event: RunEvent, what: &str) -> String {
        self.draft.write(Record::Run(RunRecord { run, event }));
        format!("{run} {what}")
    }
}

//! Executes an operator's command or refuses it with a reason.
//!
//! The `http` crate has already checked the caller's role.

use super::{
    CommandHandler,
    types::{CommandReply, OperatorCommand, OperatorCommandError, Ticket},
};
use crate::{
    base::{
        attribution::Attribution,
        id::{LossId, RunId},
        text,
    },
    cell::{
        effect::{Effect, PendingAttestation},
        problems::Command,
    },
    etcd::recovery::loss::LossState,
    journal::{
        disruptions::DisruptionEvent,
        record::{LossAcknowledgedRecord, Paused, Record},
    },
    rules::{
        action::{ErrorKind, Failure},
        playbook::model::DestructionLevel,
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        parking, resume,
        state::Run,
    },
};

fn conflict_error(run: &Run, message: impl Into<String>) -> OperatorCommandError {
    OperatorCommandError::Conflict { message: message.into(), run: Some(run.id) }
}

fn started_reply(run: RunId) -> CommandReply {
    let reply = CommandReply::from(format!("{run} has started. Its short id is {}.", run.short()));
    CommandReply { started: Some(run), ..reply }
        .then("To see its progress and any approval request, run", Command::WatchRun(run))
}

/// The refusal of an approval or a denial for a run that has no open request.
fn no_request_error(run: &Run) -> OperatorCommandError {
    let (id, status) = (run.id.short(), run.display_status());
    let may_ask = run.approval.is_none() && ["planned", "running"].contains(&status);
    let advice = if may_ask { " It may still request approval, so try again shortly." } else { "" };
    conflict_error(run, format!("{id} is not waiting for approval: it is {status}.{advice}"))
}

impl CommandHandler<'_> {
    /// Executes or refuses a command. The reply is sent once the records are durable.
    pub(in crate::cell) fn handle_command(&mut self, ticket: Ticket, command: OperatorCommand) {
        if matches!(command, OperatorCommand::Probe(_)) {
            self.draft.observer().request_full_probe(ticket);
            return;
        }
        if matches!(command, OperatorCommand::Preflight(_)) {
            self.draft.observer().request_preflight(ticket);
            return;
        }
        if let OperatorCommand::AttestOff(_, node, attribution) = command {
            return self.begin_attestation(PendingAttestation { ticket, node, attribution });
        }
        let result = self.execute(command);
        self.reply(ticket, result);
    }

    pub(super) fn reply(
        &mut self,
        ticket: Ticket,
        result: Result<CommandReply, OperatorCommandError>,
    ) {
        if result.is_ok() {
            self.draft.withdraw_outdated_requests();
            self.draft.observer().schedule_full_probe(); // A command such as `attest` can change the verdict.
            self.draft.incident_handler().decide_all();
        }

        self.draft.effects.push(Effect::Answer(ticket, result));
    }

    fn execute(&mut self, command: OperatorCommand) -> Result<CommandReply, OperatorCommandError> {
        match command {
            OperatorCommand::Approve { run, attribution, digest, max_loss } => {
                self.approve(run, attribution, digest.as_deref(), max_loss)
            }
            OperatorCommand::Deny(run, attribution) => self.deny(run, attribution),
            OperatorCommand::Snooze(run, attribution, duration) => {
                self.snooze(run, attribution, duration).map(CommandReply::from)
            }
            OperatorCommand::Retry(incident, attribution) => self.retry(incident, &attribution),
            OperatorCommand::Stop(run, attribution) => self.stop(run, attribution),
            OperatorCommand::Resume(run, attribution) => self.resume(run, attribution),
            OperatorCommand::Abandon(run, attribution) => self.abandon(run, &attribution),
            OperatorCommand::Clean(run, attribution) => {
                self.draft.cleaner().request_cleanup(run, attribution).map(CommandReply::from)
            }
            OperatorCommand::Ack(loss, attribution) => {
                self.acknowledge(loss, attribution).map(CommandReply::from)
            }
            OperatorCommand::Attest { member, attribution, terms, .. } => {
                self.attest(member, attribution, terms)
            }
            OperatorCommand::Revoke(_, member, attribution) => {
                self.revoke_attestation(member, &attribution).map(CommandReply::from)
            }
            OperatorCommand::AcceptHistory { attribution, are_others_off, .. } => {
                self.accept_history(&attribution, are_others_off)
            }
            OperatorCommand::Pause { attribution, duration, .. } => {
                let until = duration.map(|duration| self.draft.now.after(duration));
                self.draft.apply_record(Record::Paused(Paused { attribution, until }));
                let text =
                    until.map_or(String::new(), |until| format!(" until {}", text::time(until)));
                let effect = self.draft.cell.describe_pause_effect();
                let effect = effect.map_or_default(|effect| format!(" {effect}"));
                let cluster = self.draft.cell.name().clone();
                let reply = CommandReply::from(format!("{cluster} is paused{text}.{effect}"));
                Ok(reply.then("To end the pause, run", Command::Unpause(cluster)))
            }
            OperatorCommand::Unpause(_, attribution) => {
                self.draft.apply_record(Record::Unpaused(attribution));
                Ok(format!("{} is no longer paused.", self.draft.cell.name()).into())
            }
            OperatorCommand::ResetBreaker(_, attribution) => {
                self.reset_breaker(attribution).map(CommandReply::from)
            }
            OperatorCommand::Run(request) => self.start_manual_run(*request).map(started_reply),
            // `handle_command` handles these, and replies when the probe or check finishes.
            OperatorCommand::Probe(_)
            | OperatorCommand::Preflight(_)
            | OperatorCommand::AttestOff(..) => Ok(String::new().into()),
        }
    }

    fn resume(
        &mut self,
        run: RunId,
        attribution: Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let (parked, inventory) = (self.find_parked_run(run)?, self.draft.cell.inventory());
        let has_inventory_changed = !self.draft.cell.setup.is_removed_from_inventory
            && !parked.plan.matches_inventory(inventory);
        // A run started by an old quorate version (store schema 1) does not continue past its point of no
        // return until an operator has checked it. Resuming counts as that check. It is recorded by journalling
        // `places`, the digest of the members' data locations.
        let confirms_legacy_run = parked.plan.is_legacy && parked.point_of_no_return.is_some();
        let places = (has_inventory_changed || confirms_legacy_run)
            .then(|| parked.plan.data_locations_digest(inventory));
        let retry = resume::paths_to_retry(parked);
        let event =
            RunEvent::RunResumed { by: attribution.by, reason: attribution.reason, retry, places };
        let what = if has_inventory_changed {
            "is resumed with the members, hosts and paths that are now in the inventory."
        } else {
            "is resumed."
        };
        Ok(self.record_event_and_reply(run, event, what).then_watch(run))
    }

    /// The first acknowledgement stands. Repeating it succeeds, because its reply may have been lost.
    fn acknowledge(
        &mut self,
        loss: LossId,
        attribution: Attribution,
    ) -> Result<String, OperatorCommandError> {
        let record = self.draft.cell.state.losses.get(&loss);
        match &record.ok_or_else(|| OperatorCommandError::NotFound(format!("loss {loss}")))?.state {
            LossState::Acknowledged { by, reason, .. }
                if (by, reason) == (&attribution.by, &attribution.reason) => {}
            LossState::Acknowledged { by, reason, at } => {
                let (at, reason) = (text::time(*at), text::sentence(reason));
                let message = format!(
                    "{by} has already acknowledged {} at {at}. Reason: {reason}",
                    loss.short()
                );
                return Err(OperatorCommandError::Conflict { message, run: None });
            }
            LossState::Nothing | LossState::Possible => {
                self.draft.apply_record(Record::LossAcknowledged(LossAcknowledgedRecord {
                    loss,
                    attribution,
                }));
            }
        }
        Ok(format!("{} is acknowledged.", loss.short()))
    }

    fn reset_breaker(&mut self, attribution: Attribution) -> Result<String, OperatorCommandError> {
        let cluster = self.draft.cell.name().clone();
        if self.draft.cell.state.disruptions.breaker.is_none() {
            let message = format!("The circuit breaker of {cluster} is not open.");
            return Err(OperatorCommandError::Conflict { message, run: None });
        }
        self.draft
            .apply_record(Record::DisruptionChanged(DisruptionEvent::BreakerReset(attribution)));
        Ok(format!(
            "The circuit breaker of {cluster} is reset. New repairs may disrupt nodes without approval again. Requests \
             that are already open still need an answer."
        ))
    }

    pub(super) fn deny(
        &mut self,
        run: RunId,
        attribution: Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let found = self.find_run(run)?;
        if !found.is_awaiting_approval() {
            return Err(no_request_error(found));
        }
        let event = RunEvent::Denied { by: attribution.by, reason: attribution.reason };
        if found.point_of_no_return.is_some() {
            let reply = self.record_event_and_reply(
                run,
                event,
                "is denied. It is past its point of no return, so it parks.",
            );
            return Ok(reply.then("To have it request approval again, run", Command::Resume(run)));
        }
        let what = format!(
            "is denied. It ends, and undoes any changes that it has made.{}",
            self.next_request_hint(run)
        );
        Ok(self.record_event_and_reply(run, event, &what))
    }

    fn stop(
        &mut self,
        run: RunId,
        attribution: Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let (found, id) = (self.find_run(run)?, run.short());
        if found.is_awaiting_approval() {
            return self.deny(run, attribution);
        }
        if !found.can_stop() {
            let why = if found.parked.is_some() {
                format!("it is parked. To end it, run `quorate abandon {id} --reason '…'`.")
            } else if found.finished.is_some() || found.unwind.is_some() {
                "it has already stopped.".to_owned()
            } else {
                format!(
                    "it is past its point of no return. Follow it with `{}`.",
                    Command::WatchRun(run).line()
                )
            };
            return Err(conflict_error(found, format!("{id} cannot be stopped: {why}")));
        }
        let hint = self.next_request_hint(run);
        self.draft.executor(run).cancel_for_operator(run, &attribution.by, &attribution.reason);
        Ok(format!(
            "{id} stops when its current step ends. Steps with an `undo` are rolled back. Other changes stay, such \
             as a member that it started.{hint}"
        ).into())
    }

    /// Tells the operator when quorate will request approval again after a denial or a stop. Empty if it will not.
    fn next_request_hint(&mut self, run: RunId) -> String {
        let Some(next_request_at) = self.draft.incident_handler().next_approval_request_time(run)
        else {
            return String::new();
        };
        format!(
            " If the problem persists, quorate requests approval again for this repair, no earlier than {}. To hold \
             the whole incident, run `{}`.",
            text::time(next_request_at),
            Command::Snooze(run).line()
        )
    }

    fn approve(
        &mut self,
        run: RunId,
        attribution: Attribution,
        digest: Option<&str>,
        max_loss: Option<u64>,
    ) -> Result<CommandReply, OperatorCommandError> {
        let found = self.find_run(run)?;
        let Some((_, ask)) =
            found.approval_request.as_ref().filter(|_| found.is_awaiting_approval())
        else {
            return Err(no_request_error(found));
        };
        if let Some(node) = found.attested_node() {
            let command = Command::AttestOff(self.draft.cell.name().clone(), node.clone()).line();
            let message = format!(
                "{} needs an attestation. Switch the machine of {node} off, then run `{command}`.",
                run.short()
            );
            return Err(conflict_error(found, message));
        }
        if ask.until <= self.draft.now {
            let text = format!("The approval request expired at {}.", text::time(ask.until));
            return Err(OperatorCommandError::Gone(text));
        }
        if let Some(why) = self.draft.cell.maintenance_cancel_reason(found, self.draft.now) {
            return Err(OperatorCommandError::Gone(format!(
                "The approval request is withdrawn. {why}"
            )));
        }
        if digest.is_some_and(|digest| *digest != ask.digest) {
            let text = format!(
                "The approval request has changed since you read it. Review it again with `quorate runs {}`.",
                run.short()
            );
            return Err(OperatorCommandError::Gone(text));
        }
        let event = RunEvent::Approved {
            by: attribution.by,
            reason: attribution.reason,
            digest: ask.digest.clone(),
            max_loss: max_loss.or(ask.loss.as_ref().and_then(|loss| loss.upper.max_revisions())),
        };
        let shortage = self.draft.cell.budget_shortage(found, self.draft.now);
        let budget_note = shortage
            .map_or(String::new(), |shortage| format!(" {shortage} This run exceeds that."));
        Ok(self
            .record_event_and_reply(run, event, &format!("is approved.{budget_note}"))
            .then_watch(run))
    }

    fn abandon(
        &mut self,
        run: RunId,
        attribution: &Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let found = self.find_run(run)?;
        if found.plan.is_routine() && found.is_active() && found.unwind.is_none() {
            // A backup or drill can take long and changes nothing in the cluster, so it need not be parked first.
            let why = format!("abandoned by {}: {}", attribution.by, attribution.reason);
            self.draft.executor(run).cancel(run, &why);
            return Ok(format!("{} is abandoned.", run.short()).into());
        }
        let parked = self.find_parked_run(run)?;
        let undo = parked.point_of_no_return.is_none()
            && !self.draft.cell.is_restored_cluster_in_use(parked);
        let is_missing_from_inventory = self.draft.cell.setup.is_removed_from_inventory
            && self.draft.cell.inventory().etcd.members.is_empty();
        // The refusals below apply only if the rollback still has to change the cluster. It is acceptable if it only
        // fails to remove quorate's own files, such as its claim file, because those do not block other runs for long.
        let mut pending_cleanup = parking::pending_cleanup_entries(parked).into_iter();
        let rollback_changes_cluster =
            undo && pending_cleanup.any(|(_, entry)| entry.call.traits.changes.affects_cluster());
        let may_serve = !self.draft.cell.setup.is_removed_from_inventory
            && self.draft.cell.last_observation().is_none_or(|probe| {
                !probe.judgement.lacks_quorum() || probe.evidence.quorum_read.is_some()
            });
        let is_rebuild = parked.plan.destroys == DestructionLevel::Data;
        if rollback_changes_cluster
            && is_rebuild
            && may_serve
            && !parked.plan.matches_inventory(self.draft.cell.inventory())
        {
            let message = "The members, hosts or paths in the inventory have changed since the run acted. A cluster may be \
                 accepting writes there, and a rollback would mask its members and move their data. Restore the \
                 previous inventory entry, then abandon the run.";
            return Err(OperatorCommandError::Conflict { message: message.into(), run: Some(run) });
        }
        if rollback_changes_cluster && is_missing_from_inventory {
            let message = format!(
                "Cluster {} is no longer in the inventory, so quorate cannot reach its members to roll back. Restore \
                 its inventory entry, then abandon the run.",
                self.draft.cell.name()
            );
            return Err(OperatorCommandError::Conflict { message, run: Some(run) });
        }
        let mut message = format!("abandoned by {}: {}", attribution.by, attribution.reason);
        let cause = parked.unwind.as_ref().filter(|unwind| !unwind.is_abandoned());
        message.extend(cause.map(|cause| format!(". Original failure: {}", cause.failure.message)));
        let failure = Failure::new(ErrorKind::Denied, message);
        let event = RunEvent::UnwindStarted {
            outcome: Outcome::Abandoned,
            failure,
            undo,
            stop: None,
            abandoned: Some(attribution.clone()),
        };
        if !undo {
            self.draft.executor(run).record_rebuild_loss(run);
        }
        let what = if undo {
            "is abandoned and will be rolled back as far as possible."
        } else {
            "is abandoned. Its cleanup steps will run, but it is not rolled back."
        };
        Ok(self
            .record_event_and_reply(run, event, what)
            .then("To see any work left to do, run", Command::FollowRun(run)))
    }

    pub(super) fn find_run(&self, run: RunId) -> Result<&Run, OperatorCommandError> {
        let found = self.draft.cell.state.runs.get(&run);
        found.ok_or_else(|| OperatorCommandError::NotFound(format!("run {run}")))
    }

    fn find_parked_run(&self, run: RunId) -> Result<&Run, OperatorCommandError> {
        let found = self.find_run(run)?;
        if found.parked.is_some() {
            return Ok(found);
        }
        Err(conflict_error(
            found,
            format!("{} is not parked: it is {}.", run.short(), found.display_status()),
        ))
    }

    /// Records a run event and returns the reply text.
    fn record_event_and_reply(&mut self, run: RunId, event: RunEvent, what: &str) -> CommandReply {
        self.draft.apply_record(Record::Run(RunRecord { run, event }));
        format!("{} {what}", run.short()).into()
    }
}

//! Accepts a cluster that an operator has restored or recreated.
//!
//! The command ends the doubt about the history and records the loss. It also attests every previous voter, which makes
//! the next probe trust the cluster that answers.

use std::time::Duration;

use super::{CommandHandler, types::OperatorCommandError};
use crate::{
    base::{attribution::Attribution, id::MemberName, text, time::Time},
    cell::{Cell, commands::types::CommandReply, problems::Command},
    etcd::{
        probe::{
            doubt::DoubtSign,
            evidence::{Attestation, LastKnownState},
        },
        recovery::new_history::NewHistory,
    },
    journal::record::{AttestedRecord, Record},
};

/// How long the attestations last. The probe that uses them starts at once.
const ACCEPTANCE_VALIDITY: Duration = Duration::from_mins(2);

impl Cell {
    fn new_history(&self) -> Option<NewHistory<'_>> {
        NewHistory::find(self.last_observation()?, self.probes.last_known.as_deref()?)
    }

    /// Describes a cluster that serves with a history that nobody has accepted, and what that means. `None` while a
    /// repair is changing the cluster.
    pub fn describe_new_history(&self) -> Option<String> {
        let is_repairing =
            self.state.control_plane_run().is_some_and(|run| run.point_of_no_return.is_some());
        let NewHistory { read, previous, .. } = self.new_history().filter(|_| !is_repairing)?;
        Some(format!(
            "etcd in {} serves at revision {}, but may not have the data that quorate last saw at revision {}. It was \
             probably restored or recreated. quorate neither backs it up nor repairs it until an approver accepts it.",
            self.name(),
            read.revision,
            self.end_of_history(previous).0
        ))
    }

    /// The last revision that is known to be of the previous history, and when it was seen. Later reads may already
    /// have been of the new one.
    fn end_of_history(&self, previous: &LastKnownState) -> (i64, Time) {
        let doubt = self.state.doubts.open.first();
        doubt.map_or((previous.quorum_read.revision, previous.at), |it| {
            (it.last_revision, it.last_seen)
        })
    }

    /// The new history, unless something of the previous cluster may still serve.
    fn acceptable_history(
        &self,
        are_others_off: bool,
    ) -> Result<NewHistory<'_>, OperatorCommandError> {
        let name = self.name();
        let conflict = |message| OperatorCommandError::Conflict { message, run: None };
        if let Some(run) = self.state.control_plane_run() {
            let message = format!(
                "{id} is still open in {name}. End it first; `quorate why {id}` shows how.",
                id = run.id.short()
            );
            return Err(OperatorCommandError::Conflict { message, run: Some(run.id) });
        }
        let probe = self.last_observation();
        if probe.is_some_and(|probe| !probe.evidence.split_reads.is_empty()) {
            return Err(conflict(format!(
                "Two clusters answer in {name}, each with a leader. Stop the one that you are giving up, then try again."
            )));
        }
        let Some(history) = self.new_history() else {
            return Err(conflict(format!(
                "The last probe of {name} found no cluster with a new history, so there is nothing to accept. Run \
                 `quorate why {name}` for its state."
            )));
        };
        let running: Vec<&MemberName> = history.running_old_members().collect();
        if !running.is_empty() {
            return Err(conflict(format!(
                "The previous cluster of {name} may still run on {}, and may hold writes that the new one lacks. Stop \
                 etcd there, or restore it too. Then try again.",
                text::list(&running)
            )));
        }
        let unobserved: Vec<&MemberName> =
            history.omitted_members().filter(|it| self.may_run_unobserved(probe, it)).collect();
        if !unobserved.is_empty() && !are_others_off {
            return Err(OperatorCommandError::Invalid(format!(
                "quorate cannot tell whether the previous cluster of {name} still runs on {}. Make sure that etcd \
                 cannot run there, then add --others-off.",
                text::list(&unobserved)
            )));
        }
        Ok(history)
    }
}

impl CommandHandler<'_> {
    /// Gives up the previous history for that of the cluster that now answers.
    pub(super) fn accept_history(
        &mut self,
        attribution: &Attribution,
        are_others_off: bool,
    ) -> Result<CommandReply, OperatorCommandError> {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let NewHistory { read, previous, .. } = cell.acceptable_history(are_others_off)?;
        let (last_revision, last_seen) = cell.end_of_history(previous);
        let reply = format!(
            "The new history of {} is accepted at revision {}. The previous one had reached revision {} by {}. Backups \
             and repairs resume. Restart the clients that cache etcd data, such as Kubernetes API servers.",
            cell.name(),
            read.revision,
            last_revision,
            text::time(last_seen)
        );
        let records = previous.quorum_read.voters().map(|(member, listed)| {
            let attestation = Attestation {
                by: attribution.by.clone(),
                reason: format!("a new history was accepted: {}", attribution.reason),
                at: now,
                until: now.after(ACCEPTANCE_VALIDITY),
                since: None,
                id: Some(listed.id),
                epoch: Some(previous.epoch),
                despite_data: true,
                new_machine: None,
            };
            Record::Attested(AttestedRecord { member: member.clone(), attestation })
        });
        for record in records.collect::<Vec<_>>() {
            self.draft.apply_record(record);
        }
        let loss = self.draft.cell.probes.observation.clone().and_then(|probe| {
            if self.draft.cell.state.doubts.open.is_empty() {
                self.draft.observer().raise_doubt(DoubtSign::Unconfirmed, &probe);
            }
            self.draft.observer().give_up_former_history(&probe, attribution.clone())
        });
        let Some(loss) = loss else { return Ok(reply.into()) };
        let text = format!(
            "{reply} The last backup of the previous history is kept until 30 days after you acknowledge the loss."
        );
        Ok(CommandReply::from(text).then("Review the loss with", Command::ReviewLoss(loss)))
    }
}

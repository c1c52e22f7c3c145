//! Withdraws an approval request that no longer applies. Approving it would only spend an attempt.

use std::time::Duration;

use crate::{
    base::{id::MemberName, time::Time},
    cell::{
        Cell, CellDraft,
        admit::guards::{IncidentGuards, pause_message},
    },
    etcd::{probe::evidence::Permanence, verdict::MemberState},
    rules::{
        action::ChangeScope, expr::Value, playbook::model::DestructionLevel,
        response::RepairComponent,
    },
    run::state::Run,
};

impl CellDraft {
    /// Withdraws the approval requests that no longer apply because of a pause or a permanently lost member.
    pub(in crate::cell) fn withdraw_outdated_requests(&mut self) {
        let now = self.now;
        self.withdraw_requests(|cell, run| {
            cell.pause_that_withdraws(run, now).or_else(|| cell.why_member_is_past_repair(run, now))
        });
    }

    /// Withdraws the requests to give up data, if they may rest on the attestation of `member`.
    pub(in crate::cell) fn withdraw_requests_resting_on(&mut self, member: &MemberName) {
        self.withdraw_requests(|cell, run| {
            let state = cell.last_observation()?.judgement.members.get(member)?;
            let gives_up_data = run.plan.destroys != DestructionLevel::Nothing
                && cell.subject_of_run(run).about == RepairComponent::Etcd;
            (gives_up_data && state.permanence == Some(Permanence::Attested))
                .then(|| format!("The attestation for {member} was revoked."))
        });
    }

    fn withdraw_requests(&mut self, why: impl Fn(&Cell, &Run) -> Option<String>) {
        let requests = self.cell.state.open_runs().filter(|run| is_withdrawable(run));
        let outdated: Vec<_> =
            requests.filter_map(|run| Some((run.id, why(&self.cell, run)?))).collect();
        for (id, why) in outdated {
            self.executor(id).cancel(id, &why);
        }
    }
}

fn is_withdrawable(run: &Run) -> bool {
    run.is_awaiting_approval() && run.point_of_no_return.is_none() && run.unwind.is_none()
}

impl Cell {
    /// Describes the pause, if it would cancel the run once that is approved.
    fn pause_that_withdraws(&self, run: &Run, now: Time) -> Option<String> {
        let overridden_pause = run
            .plan
            .manual_or_scheduled
            .as_ref()
            .and_then(|settings| settings.overridden_pause.as_ref());
        let pause = pause_message(self, now, overridden_pause).filter(|_| is_withdrawable(run))?;
        let continues = if self.subject_of_run(run).about.is_repaired_through_kubernetes() {
            self.has_called_external_service(run)
        } else {
            run.plan.destroys == DestructionLevel::Nothing
                && run.has_changed(ChangeScope::affects_cluster)
        };
        (!continues && !self.state.is_diagnostic(run)).then_some(pause)
    }

    /// Why a request to bring members back no longer applies: one is permanently lost, and the rung's condition is now
    /// false. An unknown reading can make it false too, so every voter's state must be known.
    fn why_member_is_past_repair(&self, run: &Run, now: Time) -> Option<String> {
        let incident = self.state.incidents.get(&run.incident?)?;
        let response = self.response(incident.subject.response.as_str())?;
        let voters = || {
            let members = self.last_observation().into_iter().flat_map(|it| &it.judgement.members);
            members.filter(|(_, member)| member.voter)
        };
        let is_known = |member: &MemberState| {
            member.permanence.is_some()
                || member.follows == Some(true)
                || (member.alive.is_some() && member.data.is_some())
        };
        let (lost, _) = voters().find(|(_, member)| member.permanence.is_some())?;
        if response.about != RepairComponent::Etcd
            || run.plan.destroys != DestructionLevel::Nothing
            || !run.awaits_approval_before_changes()
            || !voters().all(|(_, member)| is_known(member))
        {
            return None;
        }
        let (_, rung) = response.rung_of(&run.plan.playbook, incident.next_rung)?;
        let mut bindings = IncidentGuards::new(self, incident, response, now).bindings;
        // A restart of quorate begins each member's grace period again.
        let absent_voters = self.probes.voters_absent_for(Duration::ZERO, now).map(Value::str);
        bindings.values.insert("away".into(), Value::list(absent_voters.collect()));
        (!rung.applies(&bindings)).then(|| {
            format!("{lost} is permanently lost, so {} no longer applies.", run.plan.playbook)
        })
    }
}

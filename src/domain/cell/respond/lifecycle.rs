//! Confirms, closes and reopens incidents from probe results.

use super::IncidentHandler;
use crate::{
    base::{
        id::{IncidentId, MemberName},
        time::Time,
    },
    cell::{
        Cell,
        admit::guards,
        respond::{
            fault::component_for,
            variables::{missing_reading_or_error, response_bindings, subject_signals},
        },
    },
    incident::{
        Incident, IncidentEvent, IncidentOutcome, IncidentRecord, backoff::Subject, reason::Reason,
    },
    journal::record::Record,
    rules::{
        playbook::model::only_backs_up,
        response::{RepairComponent, Response},
    },
    run::{event::Outcome, state::Run},
};

impl Cell {
    /// Whether the API server lists the cluster's nodes, and this one is not among them.
    pub fn is_node_deleted(&self, name: &str) -> bool {
        let seen = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        seen.is_some_and(|seen| seen.read_error.is_none() && !seen.nodes.contains_key(name))
    }
}

impl IncidentHandler<'_> {
    /// Evaluates the open incidents against the etcd probe that was requested at `began`, and decides what to do about
    /// each.
    pub(in crate::cell) fn sample_etcd_probe(&mut self, began: Time, is_shallow: bool) {
        self.draft.cancel_needless_runs();
        self.end_runs_blocking_repairs();
        self.open_alerted_incidents();
        if !is_shallow {
            self.open_probe_triggered_incidents(/* after_node_probe */ false);
        }
        self.sample_open_incidents(/* uses_node_probes */ false);
        self.draft.observer().schedule_incident_probe(began);
    }

    /// Evaluates open incidents against the last probe: those that depend on node probes if `uses_node_probes` is true,
    /// and otherwise those that depend on etcd probes.
    pub(in crate::cell) fn sample_open_incidents(&mut self, uses_node_probes: bool) {
        for id in self.open_incident_ids() {
            let Some(subject) = self.draft.incident(id).map(|incident| incident.subject.clone())
            else {
                continue;
            };
            let Some(response) = self.draft.cell.response(subject.response.as_str()).cloned()
            else {
                continue;
            };
            if !response.about.uses_custom_evidence()
                && self.draft.cell.is_sampled_by_node_probes(response.about) == uses_node_probes
            {
                self.sample_incident(id, &subject, &response);
            }
        }
        self.link_incidents();
    }

    /// Evaluates an incident against the current readings, counts the result towards its grace period, and decides what
    /// to do.
    pub(in crate::cell) fn sample_incident(
        &mut self,
        id: IncidentId,
        subject: &Subject,
        response: &Response,
    ) {
        let uses_node_probes = self.draft.cell.is_sampled_by_node_probes(response.about);
        let (confirms, healthy) = self.evaluate_confirm_and_health(subject, response);
        // A user's own alert counts as unhealthy while it fires, so ask its queries whether there really is a fault.
        let is_refuted = response.about.uses_custom_evidence() && confirms == Ok(false);
        self.record_observation(id, response.about, if is_refuted { Some(true) } else { healthy });
        let mut streaks = self.draft.cell.streaks_of(id);
        streaks.sample(confirms.ok(), healthy, self.draft.now, &response.grace);
        streaks.earlier_rung_already_tried &= self
            .draft
            .incident(id)
            .is_some_and(|incident| self.earlier_rung_applies(incident, response));
        // The grace period completes only when a probe confirms the fault at or after its end, so schedule one for
        // then.
        let ends = streaks.confirming.grace_end(&response.grace);
        if let Some(ends) = ends.filter(|ends| uses_node_probes && *ends > self.draft.now) {
            self.draft.cell.probes.nodes.due = self.draft.cell.probes.nodes.due.min(ends);
        }
        self.draft.cell.streaks.insert_mut(id, streaks);
        self.advance_after_sample(id, response);
    }

    /// The ids of the open incidents.
    pub(in crate::cell) fn open_incident_ids(&self) -> Vec<IncidentId> {
        self.draft.cell.state.open_incidents().map(|incident| incident.id).collect()
    }

    /// Evaluates `confirm` and the subject's health on the last probe. An `Err` names the missing reading.
    fn evaluate_confirm_and_health(
        &self,
        subject: &Subject,
        response: &Response,
    ) -> (Result<bool, String>, Option<bool>) {
        let signals = subject_signals(&self.draft.cell, subject, response, self.draft.now);
        let bindings = response_bindings(&self.draft.cell, subject, &signals, self.draft.now);
        let confirms =
            response.evaluate_confirm(&bindings).map_err(|error| missing_reading_or_error(&error));
        (confirms, self.draft.cell.is_response_subject_healthy(response, subject, self.draft.now))
    }

    /// After an incident was evaluated against new readings, updates whether it is confirmed. Then closes it, or
    /// decides what to do about it.
    fn advance_after_sample(&mut self, id: IncidentId, response: &Response) {
        let Some(incident) = self.draft.incident(id) else { return };
        let is_grace_complete =
            self.draft.cell.streaks_of(id).confirming.is_complete(self.draft.now, &response.grace);
        let (verdict, text) =
            component_for(response.about).verdict(&self.draft.cell, &incident.subject);
        if is_grace_complete && incident.confirmed_at.is_none() {
            let event = IncidentEvent::IncidentConfirmed { verdict, text };
            self.write_incident_event(id, event);
        } else if !is_grace_complete && incident.confirmed_at.is_some() && !incident.is_repairing()
        {
            self.write_incident_event(id, IncidentEvent::IncidentContradicted { verdict });
        }
        let is_in_quarantine = self.update_quarantine(id, response);
        if is_in_quarantine || !self.close_if_resolved(id, response) {
            self.decide(id, None);
        }
    }

    fn close_if_resolved(&mut self, id: IncidentId, response: &Response) -> bool {
        let Some(incident) = self.draft.incident(id) else { return true };
        if incident.is_repairing() {
            return false;
        }
        let is_deleted = self.is_about_deleted_node(&incident.subject, response);
        if is_deleted && response.about == RepairComponent::Node {
            self.close_incident(id, IncidentOutcome::Deleted, None);
            return true;
        }
        let is_healthy =
            self.draft.cell.streaks_of(id).healthy.is_complete(self.draft.now, &response.grace);
        let has_no_alerts_or_probes = self.has_no_alerts_or_probes(&incident.subject, response);
        if !is_healthy && !has_no_alerts_or_probes {
            return false;
        }
        let outcome = if is_healthy {
            self.outcome_if_healthy(incident)
        } else {
            IncidentOutcome::NotConfirmed
        };
        let outcome = if is_deleted
            && matches!(outcome, IncidentOutcome::RecoveredByItself | IncidentOutcome::NotConfirmed)
        {
            IncidentOutcome::Deleted
        } else {
            outcome
        };
        if !incident.was_confirmed {
            // Record why nothing was done before the incident closes.
            let (_, decision) = guards::decision_with_conflict(
                None,
                &self.draft.cell,
                id,
                response,
                self.draft.now,
            );
            if decision.reason == Some(Reason::NotConfirmed) {
                self.append_decision(id, response, &decision);
            }
        }
        // Give no advice on missing voters while a repair is open. It may still be adding them, and an operator who
        // followed the advice would interfere with it.
        let has_no_open_repair =
            self.draft.cell.state.control_plane_run().is_none_or(|run| run.plan.is_routine());
        let why = self
            .missing_voters_advice()
            .filter(|_| is_healthy && has_no_open_repair && !response.about.uses_custom_evidence());
        self.close_incident(id, outcome, why);
        true
    }

    /// The outcome of an incident whose subject is healthy again. Only a run that changes the cluster repairs it, which
    /// a backup or a diagnosis does not. A manual run for the same subject counts too.
    fn outcome_if_healthy(&self, incident: &Incident) -> IncidentOutcome {
        let cell = &self.draft.cell;
        let is_repair = |run: &Run| {
            let playbook = cell.setup.rules.playbooks.get(&run.plan.playbook);
            let only_reads = playbook.is_some_and(|it| it.only_reads());
            !run.plan.is_routine() && !only_backs_up(&run.plan.steps) && !only_reads
        };
        let about = cell.response(incident.subject.response.as_str()).map(|it| it.about);
        let is_manual_repair = |run: &Run| {
            let run_subject = cell.subject_of_run(run);
            run.incident.is_none()
                && (run.built_cluster_id.is_some()
                    || matches!(run.finished, Some((Outcome::Succeeded, ..))))
                && is_repair(run)
                && (Some(run_subject.about), &run_subject.subject.labels)
                    == (about, &incident.subject.labels)
        };
        let mut recent =
            cell.state.runs.values().rev().take_while(|run| run.at >= incident.opened_at);
        if incident.was_confirmed && recent.any(is_manual_repair) {
            return IncidentOutcome::Recovered;
        }
        let runs =
            incident.runs.iter().filter(|(run, ..)| cell.state.runs.get(run).is_none_or(is_repair));
        Incident { runs: runs.cloned().collect(), ..incident.clone() }.outcome_if_healthy()
    }

    /// Whether the subject names a node that no longer exists. An etcd incident still lasts until etcd is healthy,
    /// because a member outlives its node.
    fn is_about_deleted_node(&self, subject: &Subject, response: &Response) -> bool {
        let names_node = response.about == RepairComponent::Node
            || (response.about == RepairComponent::Etcd
                && subject.labels.iter().any(|(label, _)| label == "node"));
        names_node && subject.node().is_some_and(|node| self.draft.cell.is_node_deleted(node))
    }

    /// Advice on inventory members that are not voters although the cluster is healthy. They do not rejoin by
    /// themselves.
    fn missing_voters_advice(&self) -> Option<String> {
        let missing: Vec<&str> =
            self.draft.cell.non_voting_members().into_iter().map(MemberName::as_str).collect();
        (!missing.is_empty()).then(|| {
            format!(
                "These members are in the inventory but do not vote: {}. The cluster tolerates fewer failures until \
                 they rejoin. For each, move its old data aside and keep it, because it may hold writes that the \
                 others lack. Then add the member as a learner with --initial-cluster-state=existing, and promote it.",
                missing.join(", ")
            )
        })
    }

    /// Closes an incident, and ends any attempt that was waiting for a further rung.
    pub(in crate::cell) fn close_incident(
        &mut self,
        id: IncidentId,
        outcome: IncidentOutcome,
        why: Option<String>,
    ) {
        self.end_ladder_pass(id);
        self.write_incident_event(id, IncidentEvent::IncidentClosed { outcome, why });
        self.draft.cell.streaks.remove_mut(&id);
        self.draft.cell.queue.remove_incident(id);
        self.drop_query_results(id);
    }

    /// Drops an incident's query results, including those that have not arrived yet.
    pub(in crate::cell) fn drop_query_results(&mut self, id: IncidentId) {
        let cell = &mut self.draft.cell;
        if let Some(incident) = cell.state.incidents.get(&id) {
            cell.polls.remove_mut(&incident.subject);
        }
    }

    /// Whether the subject has no firing or recently resolved alert, and no probe could show that it is healthy.
    fn has_no_alerts_or_probes(&self, subject: &Subject, response: &Response) -> bool {
        let signals = subject_signals(&self.draft.cell, subject, response, self.draft.now);
        let has_no_alerts = signals.iter().all(|s| s.firing + s.silenced + s.resolved == 0);
        has_no_alerts && !component_for(response.about).can_be_probed(&self.draft.cell, subject)
    }

    /// Journals an incident event.
    pub(super) fn write_incident_event(&mut self, incident: IncidentId, event: IncidentEvent) {
        self.draft.apply_record(Record::Incident(IncidentRecord { incident, event }));
    }
}

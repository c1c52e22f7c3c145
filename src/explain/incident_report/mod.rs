//! The report on one incident, for a post-mortem. It is built from the journal, and does not depend on current probes.

mod impact;
mod markdown;
mod sources;
mod summary;
mod timeline;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::sources::journal_positions;
use self::{impact::ImpactView, summary::IncidentSummaryView, timeline::OperatorDecisionView};
use super::{
    ChangeView, IncidentDiagnosticView, LossView, NextStepView, OutputAccess, RunView,
    TimelineEntryView, advice, labels_to_map,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, ResponseName},
        text::sentence,
        time::Time,
    },
    cell::{Cell, problems::Command},
    incident::{Incident, IncidentEvent, stages::stage_durations},
    journal::record::Record,
    run::event::RunEvent,
};

/// The report on an incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentReportView {
    /// The incident's id.
    #[schema(value_type = String)]
    pub id: IncidentId,
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// The labels of the alert that opened the incident. Empty if a probe did.
    pub alert: BTreeMap<String, String>,
    /// How the incident ended. Null while it is open.
    pub outcome: Option<String>,
    /// When the report was made.
    #[schema(value_type = String, format = DateTime)]
    pub generated_at: Time,
    /// The main facts as sentences.
    pub summary: IncidentSummaryView,
    /// When the subject was down or unhealthy.
    pub impact: ImpactView,
    /// The time spent in each stage, in order.
    pub stages: Vec<StageDurationView>,
    /// What its runs did to Kubernetes objects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangeView>,
    /// What operators decided, oldest first.
    pub decisions: Vec<OperatorDecisionView>,
    /// The incident's runs and the cluster's manual runs while it was open, without their steps.
    pub runs: Vec<RunView>,
    /// The losses that these runs recorded, and any others recorded while the incident was open.
    pub losses: Vec<LossView>,
    /// The incident's cause and symptoms.
    pub linked: Vec<LinkedIncidentView>,
    /// The events, oldest first.
    pub timeline: Vec<TimelineEntryView>,
    /// The verdict that confirmed the incident, and the readings in the last approval request.
    pub evidence: Vec<String>,
    /// The results of diagnostic rungs.
    pub diagnostics: Vec<IncidentDiagnosticView>,
    /// What is left to do.
    pub next: Vec<String>,
    /// The steps of `next`, each with its text and its command as separate fields.
    pub next_steps: Vec<NextStepView>,
    /// What the report lacks, and why.
    pub gaps: Vec<String>,
}

/// The time that an incident spent in one stage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StageDurationView {
    /// `detection`, `grace`, `waiting`, `approval` or `repair`.
    pub stage: String,
    /// The duration.
    pub seconds: f64,
    /// The stage's definition.
    pub description: String,
}

/// The cause or a symptom of an incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LinkedIncidentView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: IncidentId,
    /// `cause` or `symptom`.
    pub relation: String,
    /// Its response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// How it ended. Null while it is open.
    pub outcome: Option<String>,
}

impl IncidentReportView {
    /// Builds the report. `cell` has the incident's full history, and `records` are those at [`journal_positions`].
    pub fn new(
        cell: &Cell,
        incident: &Incident,
        records: &[(Time, Record)],
        now: Time,
        access: OutputAccess,
    ) -> Self {
        let related = sources::related_runs(cell, incident);
        let mut runs: Vec<RunView> =
            related.iter().map(|run| RunView::detailed(cell, run, now)).collect();
        let mut summaries: Vec<_> = related.iter().copied().map(RunView::summary).collect();
        let mut diagnostics: Vec<_> =
            incident.diagnostics.iter().map(IncidentDiagnosticView::detailed).collect();
        access.restrict_runs(&mut runs);
        access.restrict_runs(&mut summaries);
        access.restrict_diagnostics(&mut diagnostics);
        let losses = sources::related_losses(cell, incident, &related);
        let impact = ImpactView::new(incident, records, now);
        let (timeline, decisions) = timeline::build(incident, &impact, records, &runs, &losses);
        let changes = runs.iter().flat_map(|run| run.changes.iter().cloned()).collect();
        let linked = linked_incidents(cell, incident);
        let evidence = evidence(records);
        let next_steps = remaining_work(cell, incident, &runs, &losses, &evidence);
        let stages = stage_durations(&cell.state, incident, now).into_iter();
        let stages = stages.map(|(stage, took)| StageDurationView {
            stage: stage.label().into(),
            seconds: took.as_secs_f64(),
            description: stage.description().into(),
        });
        Self {
            id: incident.id,
            cluster: incident.subject.cluster.clone(),
            response: incident.subject.response.clone(),
            subject: incident.subject.labels.iter().cloned().collect(),
            alert: labels_to_map(&incident.alert),
            outcome: incident.closed.map(|(outcome, _)| outcome.label().into()),
            generated_at: now,
            summary: IncidentSummaryView::new(
                incident, records, &impact, &decisions, &runs, &losses, &linked,
            ),
            stages: stages.collect(),
            changes,
            decisions,
            runs: summaries,
            linked,
            timeline,
            evidence,
            diagnostics,
            next: next_steps.iter().flat_map(NextStepView::lines).collect(),
            next_steps,
            gaps: sources::gaps(&cell.state, incident, records.len()),
            impact,
            losses,
        }
    }
}

impl IncidentReportView {
    /// Whether backticks in a sentence of the report are quorate's own, and so mark code. Those of labels, values and
    /// operators' reasons must stay text.
    pub fn has_own_backticks(&self, sentence: &str) -> bool {
        let labels = self.alert.values().chain(self.subject.values());
        let values =
            self.changes.iter().flat_map(|one| &one.fields).flat_map(|it| [&it.old, &it.new]);
        let reasons = self.decisions.iter().map(|one| &one.reason);
        let mut quoted = labels.chain(values).chain(reasons).filter(|text| text.contains('`'));
        // Quoting may have escaped other characters, so compare only the part that would become code.
        !quoted.any(|text| {
            text.split('`').skip(1).any(|part| {
                sentence.contains(&format!("`{}", part.split(['"', '\\']).next().unwrap_or(part)))
            })
        })
    }
}

fn linked_incidents(cell: &Cell, incident: &Incident) -> Vec<LinkedIncidentView> {
    let cause = incident.cause.and_then(|id| cell.state.incidents.get(&id));
    let symptoms = cell.state.symptoms_of(incident.id).map(|one| ("symptom", one));
    let linked = cause.map(|one| ("cause", one)).into_iter().chain(symptoms);
    let linked = linked.map(|(relation, one)| LinkedIncidentView {
        id: one.id,
        relation: relation.into(),
        response: one.subject.response.clone(),
        subject: one.subject.labels.iter().cloned().collect(),
        outcome: one.closed.map(|(outcome, _)| outcome.label().into()),
    });
    linked.collect()
}

/// The reason for the verdict that first confirmed the incident.
fn confirmation(records: &[(Time, Record)]) -> Option<&str> {
    sources::incident_events(records).find_map(|event| match event {
        IncidentEvent::IncidentConfirmed { text, .. } => Some(text.as_str()),
        _ => None,
    })
}

fn evidence(records: &[(Time, Record)]) -> Vec<String> {
    let confirmed = confirmation(records);
    let request = records.iter().rev().find_map(|(_, record)| {
        let Record::Run(record) = record else { return None };
        let RunEvent::ApprovalAsked { ask, .. } = &record.event else { return None };
        Some(ask)
    });
    let mut lines =
        Vec::from_iter(confirmed.map(|text| format!("At confirmation: {}", sentence(text))));
    if let Some(ask) = request {
        let warnings = ask.summary.iter().flat_map(|gist| &gist.warnings);
        let mut label = Some("At the approval request: ");
        for line in ask.evidence.iter().chain(warnings) {
            let is_known =
                confirmed.is_some_and(|text| line.ends_with(text)) || lines.contains(line);
            lines
                .extend((!is_known).then(|| format!("{}{line}", label.take().unwrap_or_default())));
        }
    }
    lines
}

fn remaining_work(
    cell: &Cell,
    incident: &Incident,
    runs: &[RunView],
    losses: &[LossView],
    evidence: &[String],
) -> Vec<NextStepView> {
    let mut next = Vec::new();
    if incident.closed.is_none() {
        let follow = Command::ReviewIncident(incident.id);
        next.push(NextStepView::with("The incident is still open. Follow it", follow));
    }
    let steps =
        runs.iter().flat_map(advice::run_steps).chain(losses.iter().flat_map(advice::loss_steps));
    next.extend(steps);
    for run in runs {
        let findings = cell.current_findings().filter(|finding| finding.run == run.id);
        next.extend(findings.map(|finding| NextStepView::say(&finding.text)));
        // A note in the approval request describes the state before the repair.
        let is_outdated = |note: &str| {
            run.outcome.as_deref() == Some("succeeded")
                && evidence.iter().any(|line| line.contains(note))
        };
        next.extend(
            advice::operator_notes(run).filter(|it| !is_outdated(it)).map(NextStepView::say),
        );
        if run.kept.as_ref().is_some_and(|kept| kept.state == "kept") {
            let text = "Old data remains on the hosts. See where it is and when it can be deleted";
            next.push(NextStepView::with(text, Command::InspectRun(run.id)));
        }
    }
    next
}

//! Builds an approval request.

use super::{members_on_reachable_hosts, summary};
use crate::{
    base::text,
    cell::{
        Cell, commands::attestations, executor::RunExecutor, plan::prediction::predict_remaining,
    },
    etcd::{health::versions, probe::observation::Observation, verdict::Judgement},
    inventory::Mode,
    rules::{
        output::SurvivorChoice,
        playbook::model::{ApprovalSection, DestructionLevel, StepKind},
    },
    run::{
        event::{ApprovalRequest, ApprovalSummary, Outcome},
        state::{Run, StepStatus},
        todo::LocatedStep,
    },
};

impl RunExecutor<'_> {
    /// The request of the step `at`, without the reason for asking and without changes.
    pub(super) fn build_approval_request(
        &self,
        run: &Run,
        at: &LocatedStep<'_>,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
        (digest, show): (String, &[ApprovalSection]),
    ) -> ApprovalRequest {
        let mut warnings = self.run_warnings(run, probe, chosen);
        let cell = &self.draft.cell;
        let (mut summary, mut etcd_lines) = (ApprovalSummary::default(), Vec::new());
        if !cell.is_unrelated_to_etcd(run) {
            warnings.extend(attestations::describe_attestations(
                cell,
                &probe.judgement,
                self.draft.now,
            ));
            if Mode::from(run.mode) != Mode::Auto {
                warnings.extend(cell.unverifiable_rebuild_risks(Some(probe))); // In `auto` mode, this is the reason for asking.
            }
            summary = summary::approval_summary(
                &probe.judgement,
                run.plan.destroys,
                chosen.map(|one| &one.member),
            );
            etcd_lines = evidence_lines(&probe.judgement);
        }
        let run_subject = cell.subject_of_run(run);
        warnings.extend(cell.alert_origin_warning(&run_subject.subject));
        let (subject, queries) =
            (run_subject.evidence_line(cell), cell.query_lines(&run_subject.subject));
        let alerts = if run_subject.about.uses_custom_evidence() {
            cell.alert_lines(&run_subject.subject)
        } else {
            Vec::new()
        };
        let evidence = [subject.as_slice(), &alerts, &queries, &etcd_lines, &warnings].concat();
        let survivor_revision = chosen.map(|chosen| chosen.data.revision);
        let backup = chosen.and_then(|it| Some(it.backup.as_ref()?.describe(self.draft.now)));
        let key_changes = chosen.and_then(|chosen| cell.key_changes(run, chosen));
        let summary = ApprovalSummary {
            subject,
            survivor_revision,
            warnings,
            alerts,
            queries,
            backup,
            key_changes,
            ..summary
        };
        let request = ApprovalRequest {
            digest,
            reasons: Vec::new(),
            objections: Vec::new(),
            survivor: chosen.map(|chosen| chosen.member.clone()),
            show: show.to_vec(),
            loss: self.estimate_loss(chosen),
            evidence,
            summary: Some(summary),
            reachable: members_on_reachable_hosts(probe),
            quarantined_members: self
                .draft
                .cell
                .unrestored_data(probe)
                .iter()
                .map(|data| data.member.into())
                .collect(),
            listing: predict_remaining(run, &at.path, cell, probe, self.draft.now).listing,
            changes: Vec::new(),
            until: self.draft.now.after(self.approval_timeout(run)),
        };
        request.retain_sections(show)
    }

    /// What the approver should know of the run's own steps and choices.
    fn run_warnings(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
    ) -> Vec<String> {
        let cell = &self.draft.cell;
        let mut warnings = chosen.map_or_else(
            || ignored_failures(run).chain(playbook_notes(run)).collect(),
            |chosen| chosen.notes.clone(),
        );
        warnings.extend(cell.repair_findings(run));
        warnings.extend(unmask_warning(run, probe));
        warnings.extend(cancellation_warning(cell, run));
        warnings.extend(cell.power_warnings(run, self.draft.now));
        let tools = cell.probes.tools.as_ref().and_then(|tools| tools.as_ref().ok());
        warnings.extend(tools.zip(chosen).and_then(|(tools, chosen)| {
            versions::older_joiners_warning(tools, &chosen.member, probe.judgement.voters.iter())
        }));
        warnings
    }
}

/// Warns if the incident's previous run was approved to change Kubernetes objects, and was then cancelled. Someone may
/// have fixed those objects since, and this run would start from their fix.
fn cancellation_warning(cell: &Cell, run: &Run) -> Option<String> {
    let runs = &cell.state.incidents.get(&run.incident?)?.runs;
    let (previous, ..) = runs.iter().rfind(|(id, ..)| *id != run.id)?;
    let previous = cell.state.runs.get(previous).filter(|it| it.approval.is_some())?;
    let (Outcome::Cancelled, Some(cause), _) = previous.finished.as_ref()? else { return None };
    (!previous.approval_request.as_ref()?.1.changes.is_empty()).then(|| {
        let cause = text::sentence(&cause.message);
        format!("The previous run was cancelled. {cause} If the fault has been fixed since, deny this request.")
    })
}

/// The failures of earlier steps that the run continued past.
fn ignored_failures(run: &Run) -> impl Iterator<Item = String> {
    run.steps.iter().filter_map(|(path, row)| match &row.status {
        StepStatus::Failed { failure, last: true } => Some(format!("{path}: {}", failure.message)),
        StepStatus::Failed { .. }
        | StepStatus::Started
        | StepStatus::Done { .. }
        | StepStatus::Skipped
        | StepStatus::Disproved
        | StepStatus::Doubted { .. } => None,
    })
}

/// The notes that the playbook has recorded so far.
fn playbook_notes(run: &Run) -> impl Iterator<Item = String> {
    run.steps.iter().filter_map(|(path, row)| {
        let is_note = matches!(run.plan.step(path)?.kind, StepKind::RecordNote(_));
        row.output().filter(|_| is_note)?["note"].as_str().map(str::to_owned)
    })
}

/// The verdict and each member's state, one line each.
pub fn evidence_lines(judgement: &Judgement) -> Vec<String> {
    if judgement.members.is_empty() {
        return Vec::new();
    }
    let head = format!("verdict {}: {}", judgement.quorum, judgement.reason);
    let members = judgement.members.iter().map(|(name, state)| {
        let revision =
            state.revision.map_or(String::new(), |revision| format!(", revision {revision}"));
        let class = if state.permanence.is_some() { ", permanently lost" } else { "" };
        format!("{name}: {}{revision}{class}", state.why)
    });
    std::iter::once(head).chain(members).collect()
}

/// Warns that a rebuild will unmask and start the members that are masked.
fn unmask_warning(run: &Run, probe: &Observation) -> Option<String> {
    let members = probe.evidence.members.iter();
    let masked: Vec<&str> = members
        .filter(|(name, one)| run.quiesced.get(*name).unwrap_or(one).masked)
        .map(|(name, _)| name.as_str())
        .collect();
    let rebuilds = run.plan.destroys == DestructionLevel::Data;
    (rebuilds && !masked.is_empty()).then(|| {
        format!(
            "Masked by an operator or blocked by an earlier run: {}. This run unmasks and starts every member that it \
             can reach, so approve only if the masks are no longer needed.",
            masked.join(", ")
        )
    })
}

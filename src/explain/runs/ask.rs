//! The API view of a run's approval request, and of what follows an approval.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ChangeView, CommandPhaseView, IncidentDiagnosticView, LossBounds};
use quorate_domain::{
    base::{
        id::{MemberName, PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, plan::prediction::requested_commands, problems::Command},
    etcd::recovery::loss::Loss,
    journal::legacy_text,
    rules::playbook::model::{ApprovalSection, needs_no_survivor},
    run::{
        event::{ApprovalRequest, ApprovalSummary},
        forecast::forecast,
        reasons::{ApprovalCause, ApprovalReason},
        state::Run,
    },
};

/// The digits of a digest that a command shows. `quorate approve` expands them.
const SHORT_DIGEST_LEN: usize = 12;

/// The most earlier denials that a request lists.
const DENIALS_MAX: usize = 3;

pub(crate) fn short_digest(digest: &str) -> &str {
    digest.get(..SHORT_DIGEST_LEN).unwrap_or(digest)
}

/// The denial of an earlier approval request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DenialView {
    /// The denied run.
    #[schema(value_type = String)]
    pub run: RunId,
    /// Its playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// The user who denied it.
    pub by: String,
    /// The user's reason.
    pub reason: String,
    /// Whether the user stopped the run after it had begun. That counts as a denial.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// When it was denied.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}

impl DenialView {
    fn from_run(run: &Run) -> Option<Self> {
        let (by, reason) = run.denied.clone()?;
        // The denial's time is that of the approval step. A run that is kept only as a summary has no steps, so use the
        // time of its last record, which ended the rollback that followed the denial.
        let step = run.approval_request.as_ref().and_then(|(path, _)| run.steps.get(path));
        let stopped = run.is_stopped();
        let at = step.filter(|_| !stopped).map_or(run.at, |step| step.at);
        Some(Self { run: run.id, playbook: run.plan.playbook.clone(), by, reason, stopped, at })
    }

    /// Says who denied what, when and why.
    pub fn describe(&self) -> String {
        let Self { by, playbook, .. } = self;
        let (run, at, reason) =
            (self.run.short(), text::time(self.at), text::sentence(&self.reason));
        let verb = if self.stopped { "stopped" } else { "denied" };
        format!("{by} {verb} {playbook} ({run}) at {at}. Reason: {reason}")
    }
}

/// An approval request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AskView)]
#[expect(clippy::struct_excessive_bools, reason = "independent fields of the API")]
pub struct ApprovalRequestView {
    /// Whether the run is waiting for a decision.
    pub open: bool,
    /// Whether the request expired without a decision.
    pub expired: bool,
    /// Why approval is needed even though the run could otherwise proceed automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Identifies the evidence that an approval is bound to.
    pub digest: String,
    /// The chosen survivor.
    #[schema(value_type = Option<String>)]
    pub survivor: Option<MemberName>,
    /// Whether a backup is restored on `survivor`, whose own data is then not kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restores_backup: bool,
    /// Whether that backup replaces a running cluster. Such a request cannot be approved together with others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolls_back: bool,
    /// The sections to display: `evidence`, `loss` or `commands`.
    #[schema(value_type = Vec<String>)]
    pub show: Vec<ApprovalSection>,
    /// The expected data loss, if `show` includes it.
    pub loss: Option<LossBounds>,
    /// Same as `loss.lower`, or 0.
    pub loss_lower: u64,
    /// Same as `loss.upper`.
    pub loss_upper: Option<u64>,
    /// Reasons why the loss may be larger.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caveats: Vec<String>,
    /// What the following steps will do to Kubernetes objects. An approval covers only this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangeView>,
    /// The supporting readings.
    pub evidence: Vec<String>,
    /// A summary of the evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schemas::EvidenceSummary>)]
    pub gist: Option<ApprovalSummary>,
    /// Every command that follows, with comments that give each step and its condition.
    pub commands: Vec<String>,
    /// The commands by phase, without the comments. Set like `no_return_at`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command_phases: Vec<CommandPhaseView>,
    /// The index of the first command past the point of no return. Only for a single run with an open request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_return_at: Option<usize>,
    /// The estimated duration after approval, and its basis. Set like `no_return_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes: Option<String>,
    /// The estimated duration in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_seconds: Option<u64>,
    /// The last three denials for the same subject, newest first. Set like `no_return_at`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_denials: Vec<DenialView>,
    /// The results of the incident's diagnostic rungs, oldest first. Set like `no_return_at`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<IncidentDiagnosticView>,
    /// When the request expires.
    #[schema(value_type = String, format = DateTime)]
    pub until: Time,
    /// Whether quorate renews the request at that time, if its repair is still the best one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renews: bool,
    /// The node that an approver must attest as off, if that is how the request is answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub attest_off: Option<quorate_domain::base::id::NodeName>,
}

impl ApprovalRequestView {
    pub fn new(run: &Run, ask: &ApprovalRequest) -> Self {
        Self {
            open: run.is_awaiting_approval(),
            expired: run.denied.is_none()
                && run.approval_failure().is_some()
                && run.at >= ask.until,
            why: ask.why(),
            restores_backup: ask.survivor.is_some() && needs_no_survivor(&run.plan.steps),
            rolls_back: run.plan.is_roll_back(),
            digest: ask.digest.clone(),
            survivor: ask.survivor.clone(),
            show: ask.show.clone(),
            loss: ask.loss.as_ref().map(LossBounds::from),
            loss_lower: ask.loss.as_ref().map_or(0, |loss| loss.lower),
            loss_upper: ask.loss.as_ref().and_then(|loss| loss.upper.max_revisions()),
            caveats: ask.loss.iter().flat_map(Loss::caveats).collect(),
            changes: ask.changes.iter().map(ChangeView::planned).collect(),
            evidence: ask.evidence.clone(),
            gist: ask.summary.clone(),
            commands: ask.listing.lines.clone(),
            command_phases: Vec::new(),
            no_return_at: None,
            takes: None,
            takes_seconds: None,
            earlier_denials: Vec::new(),
            diagnostics: Vec::new(),
            until: ask.until,
            renews: false,
            attest_off: run.attested_node().cloned(),
        }
    }

    /// The beginning of the digest, as commands show it.
    pub fn short_digest(&self) -> &str {
        short_digest(&self.digest)
    }

    /// The command that grants the request: an approval, or an attestation.
    pub fn granting_command(&self, run: &crate::RunView) -> Command {
        match &self.attest_off {
            Some(node) => Command::AttestOff(run.cluster.clone(), node.clone()),
            None => Command::Approve(run.id, self.short_digest().to_owned()),
        }
    }

    /// A sentence that says what happens without an answer.
    pub fn describe_expiry(&self) -> String {
        if self.renews {
            return "The request stays open while this is the best repair.".to_owned();
        }
        format!("The request expires at {}.", text::time(self.until))
    }

    /// Adds what the cluster's present state says about an open request: its renewal, and the disruption budget.
    pub(crate) fn with_present_state(mut self, cell: &Cell, run: &Run, now: Time) -> Self {
        self.renews = self.open && cell.is_request_renewable(run, now);
        if let Some((_, ask)) = run.approval_request.as_ref().filter(|_| self.open)
            && let Some(text) = cell.disruption_warning(run, now)
        {
            let mut reasons = ask.reasons.clone();
            reasons.retain(|reason| reason.cause != ApprovalCause::Budget);
            reasons.push(ApprovalReason { cause: ApprovalCause::Budget, text });
            self.why = ApprovalReason::describe_all(&reasons);
        }
        self
    }

    pub(crate) fn with_forecast_and_history(self, cell: &Cell, run: &Run) -> Self {
        let Some((_, ask)) = run.approval_request.as_ref().filter(|_| self.open) else {
            return self;
        };
        let found = forecast(run, cell.state.runs.values(), cell.state.routines.values());
        let denials = cell.earlier_denials(run).filter_map(DenialView::from_run);
        let incident = run.incident.and_then(|id| cell.state.incidents.get(&id));
        let diagnostics = incident.into_iter().flat_map(|one| &one.diagnostics);
        Self {
            diagnostics: diagnostics.map(IncidentDiagnosticView::detailed).collect(),
            earlier_denials: denials.take(DENIALS_MAX).collect(),
            no_return_at: legacy_text::no_return_at(&run.plan, &ask.listing),
            command_phases: requested_commands(run, cell, run.at)
                .iter()
                .flat_map(CommandPhaseView::all)
                .collect(),
            takes: Some(found.text),
            takes_seconds: found.duration.map(|takes| takes.as_secs()),
            ..self
        }
    }
}

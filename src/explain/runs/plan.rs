//! The API view of a plan: what a run would do, and what data it could lose.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use utoipa::ToSchema;

use crate::{
    ClusterView, CommandPhaseView, DecisionView, LossBounds, PhaseView,
    phases::{self, PhaseStep},
    problem,
};
use quorate_domain::{
    base::id::{ClusterName, PlaybookName},
    cell::executor::approval::dry_run::{self, StepPrediction},
    incident::{decision::DecisionAction, guard_report::GuardResult},
    rules::playbook::model::DestructionLevel,
};
use quorate_engine::{commands::PlaybookPreview, state::EngineState};

/// A preview of a run.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PlanView {
    /// The playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// The playbook's description.
    pub description: String,
    /// `nothing`, `member` or `data`.
    pub destroys: String,
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// SHA-256 of the playbook's text.
    pub digest: String,
    /// The parameters.
    #[schema(value_type = Object)]
    pub params: BTreeMap<String, Json>,
    /// The latest state of the cluster.
    pub evidence: Option<ClusterView>,
    /// The member whose data would be kept.
    pub survivor: Option<String>,
    /// The expected data loss.
    pub loss: Option<LossBounds>,
    /// Every command, in order, with comments that give each step and its condition.
    pub commands: Vec<String>,
    /// The commands by phase, without the comments.
    pub command_phases: Vec<CommandPhaseView>,
    /// The phases that would run.
    pub phases: Vec<PhaseView>,
    /// The current condition of etcd, in one sentence.
    pub problem: String,
    /// The command that starts this run.
    pub start: String,
    /// The decision of the guards.
    pub decision: DecisionView,
    /// Why the run would fail although the guards allow it, if that is already certain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Details, if `explain` was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<PlanExplanation>,
}

/// The steps and guards behind a plan.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Explanation)]
pub struct PlanExplanation {
    /// Every step, with its conditions.
    #[schema(value_type = Vec<crate::schemas::PredictedStep>)]
    pub steps: Vec<StepPrediction>,
    /// The guards that determine the decision, in order.
    pub guards: Vec<GuardView>,
    /// Advisory guards: the response's rate limits, and points for the approver to consider.
    pub beside: Vec<GuardView>,
}

/// The result of one guard.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct GuardView {
    /// The guard's reason code.
    pub reason: String,
    /// `pass`, or the decision that it leads to.
    pub result: String,
    /// The explanation.
    pub text: String,
}

impl From<&GuardResult> for GuardView {
    fn from(asked: &GuardResult) -> Self {
        let holds = asked.holds.as_ref();
        Self {
            reason: holds.and_then(|said| said.reason).unwrap_or(asked.reason).label().into(),
            result: holds.map_or("pass", |said| said.action.label()).into(),
            text: holds.map_or(asked.about, |said| &said.text).into(),
        }
    }
}

impl PlanExplanation {
    /// Explains the steps and guards of a preview.
    pub fn new(state: &EngineState, preview: &PlaybookPreview) -> Self {
        Self {
            steps: dry_run::predict(&preview.plan, &preview.cell, state.now()).0,
            guards: preview.guards.iter().map(GuardView::from).collect(),
            beside: preview.beside.iter().map(GuardView::from).collect(),
        }
    }
}

impl PlanView {
    /// Builds the view of a preview, without an explanation.
    pub fn new(state: &EngineState, preview: &PlaybookPreview) -> Self {
        let destroys = match preview.playbook.destroys {
            DestructionLevel::Nothing => "nothing",
            DestructionLevel::Member => "member",
            DestructionLevel::Data => "data",
        };
        let look = preview.look.as_deref();
        let until = match preview.decision.action {
            DecisionAction::Wait(until) => Some(until),
            DecisionAction::Run
            | DecisionAction::Skip
            | DecisionAction::Ask
            | DecisionAction::Escalate => None,
        };
        let params = preview.plan.params.iter();
        let (steps, failure) = dry_run::predict(&preview.plan, &preview.cell, state.now());
        let items: Vec<_> = steps.iter().map(PhaseStep::of_prediction).collect();
        Self {
            playbook: preview.plan.playbook.clone(),
            description: preview.playbook.description.clone(),
            destroys: destroys.into(),
            cluster: preview.plan.cluster.clone(),
            digest: preview.plan.digest.clone(),
            params: params.map(|(name, value)| (name.clone(), value.to_json())).collect(),
            evidence: Some(ClusterView::detailed(state, &preview.cell)),
            survivor: look.and_then(|look| look.survivor.as_ref().map(ToString::to_string)),
            loss: look.and_then(|look| look.loss.as_ref()).map(LossBounds::from),
            commands: preview.commands.clone(),
            command_phases: CommandPhaseView::group(Some(&preview.plan), &preview.commands),
            phases: phases::group_into_phases(&items, false),
            problem: problem::describe_etcd(&preview.cell),
            start: format!(
                "quorate run {} --cluster {}{} --reason '…'",
                preview.plan.playbook,
                preview.plan.cluster,
                crate::incident::format_set_flags(&preview.cell, &preview.plan).unwrap_or_default()
            ),
            decision: DecisionView {
                action: preview.decision.action.label().into(),
                reason: preview.decision.reason.map(|reason| reason.label().into()),
                text: preview.decision.text.clone(),
                at: None,
                until,
            },
            failure,
            explanation: None,
        }
    }
}

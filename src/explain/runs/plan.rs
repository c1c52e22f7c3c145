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
    cell::{
        Cell,
        admit::{guard_report::GuardResult, guards::preview::ManualPlan},
        plan::prediction::{StepPrediction, predict},
        problems::{Command, ManualStart},
    },
    incident::reason::DecisionAction,
    rules::{expr::Value, playbook::model::DestructionLevel},
};
use quorate_engine::state::EngineState;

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
    /// The guards that an operator must override to start it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<String>,
    /// The command that starts this run, with those overrides.
    pub start: String,
    /// The decision that a start without overrides gets.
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
    /// The guards that hold only an unattended run back, and are otherwise left to the approver.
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
        let holds = asked.blocking_decision.as_ref();
        Self {
            reason: holds.and_then(|said| said.reason).unwrap_or(asked.reason).label().into(),
            result: holds.map_or("pass", |said| said.action.label()).into(),
            text: holds.map_or(asked.about, |said| &said.text).into(),
        }
    }
}

impl PlanView {
    /// Previews a manual run with the parameters that an operator has given.
    pub fn new(
        (state, cell): (&EngineState, &Cell),
        planned: &ManualPlan<'_>,
        given: BTreeMap<String, Value>,
        explain: bool,
    ) -> Self {
        let ManualPlan { playbook, plan, .. } = planned;
        let (decision, prediction) = (planned.decide(&[]), predict(plan, cell, state.now()));
        let overrides = planned.needed_overrides().unwrap_or_default();
        let (probe, steps) = (cell.last_observation(), prediction.steps.iter());
        let start = ManualStart {
            cluster: plan.cluster.clone(),
            playbook: plan.playbook.clone(),
            params: given,
            overrides,
        };
        Self {
            playbook: plan.playbook.clone(),
            description: playbook.description.clone(),
            destroys: match playbook.destroys {
                DestructionLevel::Nothing => "nothing",
                DestructionLevel::Member => "member",
                DestructionLevel::Data => "data",
            }
            .into(),
            cluster: plan.cluster.clone(),
            digest: plan.digest.clone(),
            params: plan
                .params
                .iter()
                .map(|(name, value)| (name.clone(), value.to_json()))
                .collect(),
            evidence: Some(ClusterView::detailed(state, cell)),
            survivor: probe.and_then(|probe| probe.survivor.as_ref().map(ToString::to_string)),
            loss: probe.and_then(|probe| probe.loss.as_ref()).map(LossBounds::from),
            command_phases: CommandPhaseView::all(&prediction.listing),
            commands: prediction.listing.lines,
            phases: phases::group_into_phases(
                &steps.map(PhaseStep::of_prediction).collect::<Vec<_>>(),
                false,
            ),
            problem: problem::describe_etcd(cell),
            overrides: start.overrides.iter().map(ToString::to_string).collect(),
            start: Command::Run(start).line(),
            decision: DecisionView {
                action: decision.action.label().into(),
                reason: decision.reason.map(|reason| reason.label().into()),
                text: decision.text,
                at: None,
                until: if let DecisionAction::Wait(until) = decision.action {
                    Some(until)
                } else {
                    None
                },
            },
            failure: prediction.failure,
            explanation: explain.then(|| {
                let (guards, beside) = planned.guard_results();
                let [guards, beside] =
                    [guards, beside].map(|all| all.iter().map(GuardView::from).collect());
                PlanExplanation { steps: prediction.steps, guards, beside }
            }),
        }
    }

    /// What the run may destroy, in words.
    pub fn describe_destruction(&self) -> &'static str {
        match self.destroys.as_str() {
            "nothing" => {
                "No etcd member and no current key. Other changes may last, as a compaction does."
            }
            "member" => "A member's data. The run requests approval first.",
            _ => "Recent writes may be lost. The run requests approval first.",
        }
    }
}

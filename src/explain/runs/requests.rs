//! The API view of approval requests that can be decided together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use crate::{ApprovalRequestView, FactKind, ask::short_digest, problem};
use quorate_domain::{
    base::{
        id::{PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, problems::Command},
    rules::{
        action::Role,
        playbook::model::{DestructionLevel, collect_action_calls},
    },
    run::state::Run,
};

/// The most requests in a group. The rest are shown once these are decided.
const GROUP_REQUESTS_MAX: usize = 50;

/// Open approval requests for the same playbook.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RequestGroupView {
    /// The playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// What it does.
    pub description: String,
    /// The oldest 50 requests.
    pub requests: Vec<GroupedRequestView>,
    /// How many requests there are.
    pub total: usize,
}

/// One request of a group.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupedRequestView {
    /// Its run.
    #[schema(value_type = String)]
    pub run: RunId,
    /// The digest that an approval is bound to.
    pub digest: String,
    /// What is wrong.
    pub problem: String,
    /// What will change, the reason for asking, and the warnings. An approval accepts them.
    pub notes: Vec<String>,
}

impl GroupedRequestView {
    fn new(cell: &Cell, run: &Run, now: Time) -> Option<Self> {
        let (_, ask) = run.approval_request.as_ref()?;
        let ask = ApprovalRequestView::new(run, ask).with_present_state(cell, run, now);
        let denial = cell.earlier_denials(run).find_map(|earlier| earlier.denied.as_ref());
        let denial = denial.map(|(by, reason)| format!("{by} denied an earlier request: {reason}"));
        let facts = ask.facts().into_iter().filter(|it| {
            matches!(it.kind, FactKind::Effect | FactKind::Reason | FactKind::Warning)
        });
        let notes = facts.map(|fact| fact.text).chain(denial).map(|note| text::sentence(&note));
        let problem = problem::describe_run_target(cell, run);
        Some(Self { run: run.id, digest: ask.digest, problem, notes: notes.collect() })
    }
}

impl RequestGroupView {
    /// The groups of at least two requests. An attestation, or a run that destroys data or a member, is decided alone.
    pub fn all(cell: &Cell, now: Time) -> Vec<Self> {
        let runs = cell.state.open_runs();
        let runs = runs.filter(|run| {
            run.attested_node().is_none() && run.plan.destroys == DestructionLevel::Nothing
        });
        let mut groups = Self::of_runs(cell, runs, now);
        groups.retain(|group| group.total > 1);
        groups
    }

    /// Groups those of the runs that await approval.
    pub fn of_runs<'r>(cell: &Cell, runs: impl Iterator<Item = &'r Run>, now: Time) -> Vec<Self> {
        let mut by_playbook: BTreeMap<&PlaybookName, Vec<&Run>> = BTreeMap::new();
        for run in runs.filter(|run| run.is_awaiting_approval()) {
            by_playbook.entry(&run.plan.playbook).or_default().push(run);
        }
        let groups = by_playbook.into_iter().map(|(name, runs)| {
            let shown = runs.iter().take(GROUP_REQUESTS_MAX);
            let playbook = cell.setup.rules.playbooks.get(name);
            Self {
                playbook: name.clone(),
                description: playbook.map_or_default(|it| it.description.clone()),
                requests: shown.filter_map(|run| GroupedRequestView::new(cell, run, now)).collect(),
                total: runs.len(),
            }
        });
        groups.collect()
    }

    /// The command that approves exactly the listed requests.
    pub fn approve_command(&self) -> Command {
        Command::ApproveAll(
            self.requests.iter().map(|it| (it.run, short_digest(&it.digest).into())).collect(),
        )
    }

    /// The command that denies them.
    pub fn deny_command(&self) -> Command {
        Command::DenyAll(self.requests.iter().map(|request| request.run).collect())
    }
}

/// Whether a run's request is too grave for a chat button: it needs an attestation, can lose data, or replaces a member
/// or a machine.
pub fn needs_full_review(cell: &Cell, run: &Run) -> bool {
    let replaces = collect_action_calls(&run.plan.steps).iter().any(|call| {
        let role = cell.setup.catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
        matches!(role, Some(Role::DeleteNode | Role::RemoveMember | Role::MoveOut))
    });
    replaces || run.attested_node().is_some() || run.plan.destroys != DestructionLevel::Nothing
}

/// Identifies a run's open request. It survives renewals, and differs for the run's next request even if that has the
/// same digest.
pub fn request_token(run: &Run) -> Option<String> {
    let (step, ask) = run.approval_request.as_ref().filter(|_| run.is_awaiting_approval())?;
    let hash = Sha256::digest(format!("{} {step} {}", ask.digest, run.first_request_expiry()?.0));
    Some(format!(
        "{:012x}",
        hash.iter().take(6).fold(0_u64, |all, byte| all << 8 | u64::from(*byte))
    ))
}

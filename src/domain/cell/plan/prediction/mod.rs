//! Predicts from the last probe what a plan would do, without running anything.
//!
//! One walk over the steps gives each step's outcome, and the commands that an approver is shown. A value that depends
//! on a step's output stays a placeholder.

mod listing;
mod manual;
mod outcomes;
mod scope;
mod walk;

use std::collections::BTreeMap;

pub(in crate::cell) use self::manual::{
    cleanup_entry_commands, member_join_commands, start_commands,
};
pub use self::outcomes::{EvaluatedCondition, StepOutcome, StepPrediction};
use self::{scope::Scope, walk::Walker};
use crate::{
    base::{id::RunId, time::Time},
    cell::{Cell, respond::variables::add_etcd_variables},
    etcd::probe::observation::Observation,
    rules::{
        action::Call,
        expr::Value,
        playbook::model::{Step, StepKind, nested_steps},
    },
    run::{listing::CommandListing, path::Path, plan::Plan, state::Run, values},
};

/// What a plan, or the rest of a run, would do.
#[derive(Clone, Debug, Default)]
pub struct Prediction {
    /// Every step in order, followed by `verify`. `undo` and `finally` are left out. Empty for a run.
    pub steps: Vec<StepPrediction>,
    /// Why the run would fail, if that is already certain.
    pub failure: Option<String>,
    /// The commands.
    pub listing: CommandListing,
    /// A run's calls that may happen, and whose arguments are all known.
    pub(in crate::cell) calls: Vec<(Path, Call)>,
}

/// Predicts a plan that has not started.
pub fn predict(plan: &Plan, cell: &Cell, now: Time) -> Prediction {
    let params = plan.params.iter().map(|(name, value)| (name.as_str(), value.clone()));
    let run = Value::map([("rolls_back", Value::Bool(plan.is_roll_back()))]);
    let mut values = BTreeMap::from([("params".into(), Value::map(params)), ("run".into(), run)]);
    if let Some(probe) = cell.last_observation() {
        add_etcd_variables(&mut values, probe);
    }
    values.extend(expected_survivor(plan, cell));
    let mut scope = Scope::new(cell, values, now).with_outcomes(plan);
    let mut walker = Walker::new(cell, plan, RunId(uuid::Uuid::nil()));
    walker.walk_steps(&plan.steps, &Path::root(), &mut scope);
    walker.outcomes.add_verification(plan, &scope);
    walker.finish()
}

/// Predicts the rest of a run, from the step `from` on.
pub(in crate::cell) fn predict_remaining(
    run: &Run,
    from: &Path,
    cell: &Cell,
    probe: &Observation,
    now: Time,
) -> Prediction {
    let mut walker = Walker { run: Some((run, from)), ..Walker::new(cell, &run.plan, run.id) };
    // The innermost playbook comes first, then its callers.
    let enclosing_scopes =
        (0..=from.depth()).map(|up| (0..=up).fold(from.clone(), |path, _| path.scope()));
    for path in enclosing_scopes.filter(|path| path.is_root() || run.call_params.contains_key(path))
    {
        let mut values = values::variables_in_scope(run, &path);
        add_etcd_variables(&mut values, probe);
        walker.walk_steps(
            steps_in_scope(&run.plan, &path),
            &path,
            &mut Scope::new(cell, values, now),
        );
    }
    walker.finish()
}

/// The commands of a run's open request. Earlier releases stored no phases, so those are predicted again.
pub fn requested_commands(run: &Run, cell: &Cell, now: Time) -> Option<CommandListing> {
    let (path, request) = run.approval_request.as_ref()?;
    let lacks_phases = request.listing.phases.is_empty() && !request.listing.lines.is_empty();
    Some(match cell.last_observation().filter(|_| lacks_phases) {
        Some(probe) => predict_remaining(run, path, cell, probe, now).listing,
        None => request.listing.clone(),
    })
}

/// The steps of the run, or of a playbook that it calls.
fn steps_in_scope<'p>(plan: &'p Plan, scope: &Path) -> &'p [Step] {
    let called = plan.step(scope).and_then(nested_steps);
    if scope.is_root() { &plan.steps } else { called.unwrap_or_default() }
}

/// The likely survivor according to the last probe, with the variable name that the choosing step's `register` key
/// gives it.
fn expected_survivor(plan: &Plan, cell: &Cell) -> Option<(String, Value)> {
    let survivor = cell.last_observation()?.survivor.as_deref()?;
    let name = find_choose_survivor_step(&plan.steps)?.register.clone()?;
    let names = cell.inventory().etcd.members.iter().map(|member| member.name.as_str());
    let others = names.filter(|name| *name != survivor).map(Value::str).collect();
    let fields = [("member", Value::str(survivor)), ("others", Value::list(others))];
    Some((name, Value::map(fields)))
}

fn find_choose_survivor_step(steps: &[Step]) -> Option<&Step> {
    let chooses = |step: &Step| matches!(&step.kind, StepKind::Action(action) if action.traits.selects_survivor);
    steps.iter().find_map(|step| {
        if chooses(step) { Some(step) } else { find_choose_survivor_step(nested_steps(step)?) }
    })
}

fn one_line(source: &str) -> String {
    source.split_whitespace().collect::<Vec<_>>().join(" ")
}

//! The commands with which an operator finishes what a run has left.

use std::collections::BTreeMap;

use super::{scope::Scope, steps_in_scope, walk::Walker};
use crate::{
    base::time::Time,
    cell::{Cell, executor::args_from_json, respond::variables::add_etcd_variables},
    rules::{
        action::Call,
        expr::Value,
        playbook::model::{CleanupEntry, StepKind},
    },
    run::{
        event::EntryKey,
        listing::ListedCommand,
        path::Path,
        state::{Run, StepRun},
        values,
    },
};

/// The commands after the point of no return that join one member to the rebuilt cluster.
pub(in crate::cell) fn member_join_commands(
    run: &Run,
    cell: &Cell,
    member: &str,
    now: Time,
) -> Vec<String> {
    let Some(point_of_no_return) = &run.point_of_no_return else { return Vec::new() };
    let (parent, mut walker) = (point_of_no_return.scope(), Walker::new(cell, &run.plan, run.id));
    walker.lister.is_preview = false;
    let scope = Scope::new(cell, known_variables(run, &parent, cell), now);
    let all = steps_in_scope(&run.plan, &parent).iter();
    for step in all.skip_while(|step| step.name.as_str() != point_of_no_return.name()).skip(1) {
        if let StepKind::Foreach { item, steps, .. } = &step.kind
            && steps.iter().any(|step| matches!(step.kind, StepKind::Action(_)))
        {
            let path = parent.step(step.name.as_str()).iteration(member.to_owned());
            walker.walk_steps(steps, &path, &mut scope.for_item(item, member, /* is_known */ true));
        }
    }
    walker.finish().listing.lines
}

/// The commands that start a member of the rebuilt cluster, derived from the step at the point of no return. Empty if
/// that step starts no member.
pub(in crate::cell) fn start_commands(run: &Run, cell: &Cell, member: &str) -> Vec<String> {
    let step = run.point_of_no_return.as_ref().and_then(|path| run.plan.step(path));
    let Some(StepKind::Action(action)) = step.map(|step| &step.kind) else { return Vec::new() };
    if !action.traits.returns_member_to_service {
        return Vec::new();
    }
    let begun = run.point_of_no_return.as_ref().and_then(|path| run.steps.get(path));
    let own = begun.filter(|record| action.traits.member_argument(&record.args) == Some(member));
    let own = own.map(|record| args_from_json(&record.args));
    let args = own.unwrap_or_else(|| BTreeMap::from([("member".to_owned(), Value::str(member))]));
    let (action, run) = (action.action.clone(), run.id);
    command_lines(cell, &Call::new(action, args, run, Time(0)))
}

/// The commands of one `undo` or `finally` entry, with its journalled arguments if it has started.
pub(in crate::cell) fn cleanup_entry_commands(
    run: &Run,
    cell: &Cell,
    key: &EntryKey,
    entry: &CleanupEntry,
    now: Time,
) -> Vec<String> {
    let started = run.cleanup_entries.get(key).filter(|record| record.started);
    let args = if let Some(record) = started {
        args_from_json(&record.args)
    } else {
        let mut values = known_variables(run, &key.step.scope(), cell);
        let output = run.steps.get(&key.step).and_then(StepRun::output_for_cleanup);
        let output =
            output.and_then(|stored| run.plan.step(&key.step)?.kind.cleanup_output(stored));
        let output = output.map(|output| ("output", output));
        values.insert("self".into(), Value::map(output));
        Scope::new(cell, values, now).args_with_placeholders(&entry.call)
    };
    let action = entry.call.action.clone();
    command_lines(cell, &Call::new(action, args, run.id, Time(0)))
}

fn command_lines(cell: &Cell, action: &Call) -> Vec<String> {
    cell.setup.commands.commands(action).iter().flat_map(ListedCommand::lines).collect()
}

/// The variables of a run's expressions in a scope, based on the last probe.
fn known_variables(run: &Run, scope: &Path, cell: &Cell) -> BTreeMap<String, Value> {
    let mut values = values::variables_in_scope(run, scope);
    if let Some(probe) = cell.last_observation() {
        add_etcd_variables(&mut values, probe);
    }
    values
}

//! Lists the equivalent commands of a plan for an approver, without running anything.
//!
//! A listing is stored with its approval request. `## TITLE` begins a phase. `# PATH: WHAT` names a step, and ends with
//! `(when CONDITION)` if only the run can tell whether the step applies. The step's commands follow it.

use std::collections::BTreeMap;

use crate::{
    base::{id::RunId, time::Time},
    cell::{
        Cell,
        executor::step::args_from_json,
        variables::{add_etcd_variables, add_node_variables, add_power_variables},
    },
    etcd::probe::observation::Observation,
    rules::{
        action::Call,
        bindings::{self, Bindings},
        expr::{Expr, Template, Value},
        playbook::{
            arguments::check_call,
            model::{ActionCall, Arg, CleanupEntry, Step, StepKind, collect_action_calls},
            params::Param,
        },
    },
    run::{
        event::{CleanupList, EntryKey},
        path::Path,
        plan::{Plan, nested_steps},
        state::{Run, StepRun, StepStatus},
        values,
    },
};

/// Precedes the condition in a step's line.
pub const CONDITION_MARK: &str = " (when ";

/// Precedes the action in the line of a `finally` entry.
pub const CLEANUP_MARK: &str = "finally ";

/// The commands that a plan would run, in order, based on the last probe. Values that depend on a step's output appear
/// as `<…>`.
pub fn preview_commands(plan: &Plan, cell: &Cell, now: Time) -> Vec<String> {
    listing_before_run(plan, cell, now).list_plan(plan)
}

/// The variables of a plan's expressions before it runs.
pub(super) fn predicted_bindings(plan: &Plan, cell: &Cell, now: Time) -> Bindings {
    listing_before_run(plan, cell, now).bindings
}

fn listing_before_run<'a>(plan: &Plan, cell: &'a Cell, now: Time) -> CommandListing<'a> {
    let mut values = BTreeMap::new();
    let params = plan.params.iter().map(|(name, value)| (name.as_str(), value.clone()));
    values.insert("params".into(), Value::map(params));
    if let Some(look) = cell.last_observation() {
        add_etcd_variables(&mut values, look);
    }
    values.extend(expected_survivor(plan, cell));
    CommandListing::new(cell, values, RunId(uuid::Uuid::nil()), None, now)
}

/// The commands that remain in a run from the step `from` on.
pub(super) fn remaining_commands(
    run: &Run,
    from: &Path,
    cell: &Cell,
    look: &Observation,
    now: Time,
) -> Vec<String> {
    list_remaining(run, from, cell, look, now).flat_map(|listing| listing.out).collect()
}

/// The calls that remain in a run from the step `from` on, if their arguments are known and they may run.
pub(super) fn remaining_calls(
    run: &Run,
    from: &Path,
    cell: &Cell,
    look: &Observation,
    now: Time,
) -> Vec<(Path, Call)> {
    list_remaining(run, from, cell, look, now).flat_map(|listing| listing.calls).collect()
}

fn list_remaining<'a>(
    run: &'a Run,
    from: &'a Path,
    cell: &'a Cell,
    look: &'a Observation,
    now: Time,
) -> impl Iterator<Item = CommandListing<'a>> {
    // List the innermost playbook first, then its callers.
    let around = (0..=from.depth()).map(|up| (0..=up).fold(from.clone(), |path, _| path.scope()));
    let scopes = around.filter(|scope| scope.is_root() || run.calls.contains_key(scope));
    scopes.map(move |scope| {
        let mut values = values::variables_in_scope(run, &scope);
        add_etcd_variables(&mut values, look);
        let listing = CommandListing::new(cell, values, run.id, Some(run), now);
        let mut listing = CommandListing { from: Some(from), ..listing };
        listing.list_steps(steps_in_scope(&run.plan, &scope), &scope, &LoopVariableLabels::new());
        listing
    })
}

/// The index of the line in `commands` that names the point of no return.
pub fn point_of_no_return_index(plan: &Plan, commands: &[String]) -> Option<usize> {
    let step_of = |line: &String| {
        let (path, what) = parse_step_line(line)?;
        plan.step(&path).filter(|_| !what.starts_with(CLEANUP_MARK))
    };
    commands.iter().position(|line| step_of(line).is_some_and(|step| step.irreversible))
}

/// Splits a line that names a step into the step's path and the rest. A loop item may itself contain `: `.
pub fn parse_step_line(line: &str) -> Option<(Path, &str)> {
    let text = line.strip_prefix("# ").filter(|text| !text.starts_with(' '))?;
    text.match_indices(": ").find_map(|(at, _)| Some((text[..at].parse().ok()?, &text[at + 2..])))
}

/// Whether the line of a step is cleanup that runs only if a learner was not promoted. Other conditional cleanup can also
/// follow a success.
pub fn is_failed_join_cleanup(plan: &Plan, path: &Path, what: &str) -> bool {
    const NOT_JOINED: [&str; 2] =
        ["etcd.members[params.member].learner)", "!(params.member in etcd.voters))"];
    what.starts_with(CLEANUP_MARK)
        && NOT_JOINED.iter().any(|end| what.ends_with(&format!(" {end}")))
        && collect_action_calls(steps_in_scope(plan, &path.scope()))
            .iter()
            .any(|call| call.traits.promotes)
}

/// The steps of the run, or of a playbook that it calls.
fn steps_in_scope<'p>(plan: &'p Plan, scope: &Path) -> &'p [Step] {
    let called = plan.step(scope).and_then(nested_steps);
    if scope.is_root() { &plan.steps } else { called.unwrap_or_default() }
}

/// The commands after the point of no return that join one member to the rebuilt cluster.
pub(in crate::cell) fn member_join_commands(
    run: &Run,
    cell: &Cell,
    member: &str,
    now: Time,
) -> Vec<String> {
    let Some(passed) = &run.past_return else { return Vec::new() };
    let scope = passed.scope();
    let listing = CommandListing::new(cell, known_variables(run, &scope, cell), run.id, None, now);
    let mut listing = CommandListing { is_preview: false, ..listing };
    let all = steps_in_scope(&run.plan, &scope).iter();
    let after = all.skip_while(|step| step.name.as_str() != passed.name());
    for step in after.skip(1) {
        if let StepKind::Foreach { item, steps, .. } = &step.kind
            && steps.iter().any(|step| matches!(step.kind, StepKind::Action(_)))
        {
            let path = scope.step(step.name.as_str());
            listing.list_iteration(
                &path,
                item,
                member.to_owned(),
                steps,
                &LoopVariableLabels::new(),
            );
        }
    }
    listing.out
}

/// The commands that start a member of the rebuilt cluster, derived from the step at the point of no return. Empty if
/// that step starts no member.
pub(in crate::cell) fn start_commands(run: &Run, cell: &Cell, member: &str) -> Vec<String> {
    let step = run.past_return.as_ref().and_then(|path| run.plan.step(path));
    let Some(StepKind::Action(action)) = step.map(|step| &step.kind) else { return Vec::new() };
    if !action.traits.releases {
        return Vec::new();
    }
    let begun = run.past_return.as_ref().and_then(|path| run.steps.get(path));
    let own = begun.filter(|row| action.traits.member_argument(&row.args) == Some(member));
    let own = own.map(|row| args_from_json(&row.args));
    let args = own.unwrap_or_else(|| BTreeMap::from([("member".to_owned(), Value::str(member))]));
    let (action, run) = (action.action.clone(), run.id);
    cell.setup.commands.commands(&Call::new(action, args, run, Time(0)))
}

/// The commands of one `undo` or `finally` entry, with its journalled arguments if it has started.
pub(in crate::cell) fn cleanup_entry_commands(
    run: &Run,
    cell: &Cell,
    key: &EntryKey,
    entry: &CleanupEntry,
    now: Time,
) -> Vec<String> {
    let started = run.entries.get(key).filter(|row| row.started);
    let args = if let Some(row) = started {
        args_from_json(&row.args)
    } else {
        let mut values = known_variables(run, &key.step.scope(), cell);
        let output = run.steps.get(&key.step).and_then(StepRun::output_for_cleanup);
        let output =
            output.and_then(|stored| run.plan.step(&key.step)?.kind.cleanup_output(stored));
        let output = output.map(|output| ("output", output));
        values.insert("self".into(), Value::map(output));
        let listing = CommandListing::new(cell, values, run.id, Some(run), now);
        listing.evaluate_args(&entry.call, &LoopVariableLabels::new())
    };
    let action = entry.call.action.clone();
    cell.setup.commands.commands(&Call::new(action, args, run.id, Time(0)))
}

/// The variables of a run's expressions in a scope, based on the last probe.
fn known_variables(run: &Run, scope: &Path, cell: &Cell) -> BTreeMap<String, Value> {
    let mut values = values::variables_in_scope(run, scope);
    if let Some(look) = cell.last_observation() {
        add_etcd_variables(&mut values, look);
    }
    values
}

/// The likely survivor according to the last probe, with the variable name under which the playbook registers it.
fn expected_survivor(plan: &Plan, cell: &Cell) -> Option<(String, Value)> {
    let survivor = cell.last_observation()?.survivor.as_deref()?;
    let name = find_choose_survivor_step(&plan.steps)?.register.clone()?;
    let names = cell.inventory().etcd.members.iter().map(|member| member.name.as_str());
    let others = names.filter(|name| *name != survivor).map(Value::str).collect();
    let fields = [("member", Value::str(survivor)), ("others", Value::list(others))];
    Some((name, Value::map(fields)))
}

fn find_choose_survivor_step(steps: &[Step]) -> Option<&Step> {
    let chooses =
        |step: &Step| matches!(&step.kind, StepKind::Action(action) if action.traits.chooses);
    steps.iter().find_map(|step| {
        if chooses(step) { Some(step) } else { find_choose_survivor_step(nested_steps(step)?) }
    })
}

/// Each loop variable's name and display value.
type LoopVariableLabels = Vec<(String, String)>;

struct CommandListing<'a> {
    cell: &'a Cell,
    bindings: Bindings,
    id: RunId,
    run: Option<&'a Run>,
    /// The step from which the remaining commands are listed. A loop that contains it is still in progress, so its
    /// iterations are listed, whereas other loops that have started are skipped as finished.
    from: Option<&'a Path>,
    /// Whether to list everything that the run may do, instead of commands for an operator to type.
    is_preview: bool,
    /// The parameters of the current called playbook that are unknown until the run, as `params.NAME`.
    open_params: Vec<String>,
    out: Vec<String>,
    /// The listed calls whose arguments are all known.
    calls: Vec<(Path, Call)>,
}

impl<'a> CommandListing<'a> {
    fn new(
        cell: &'a Cell,
        mut values: BTreeMap<String, Value>,
        id: RunId,
        run: Option<&'a Run>,
        now: Time,
    ) -> Self {
        values.insert("cluster".into(), bindings::cluster_value(cell.inventory()));
        add_node_variables(&mut values, cell);
        add_power_variables(&mut values, cell, now);
        let bindings = Bindings { values, cluster: cell.inventory().clone(), now };
        Self {
            cell,
            bindings,
            id,
            run,
            from: None,
            is_preview: true,
            open_params: Vec::new(),
            out: Vec::new(),
            calls: Vec::new(),
        }
    }

    fn list_plan(mut self, plan: &Plan) -> Vec<String> {
        self.list_steps(&plan.steps, &Path::root(), &LoopVariableLabels::new());
        self.out
    }

    fn list_steps(&mut self, steps: &[Step], scope: &Path, shown: &LoopVariableLabels) {
        let steps: Vec<&Step> =
            steps.iter().filter(|step| !self.is_ruled_out(step.when.as_ref())).collect();
        let mut phase = None;
        for &step in &steps {
            let path = scope.step(step.name.as_str());
            if self.run.is_some_and(|run| run.steps.contains_key(&path)) && self.from != Some(&path)
            {
                continue; // Already started.
            }
            let (start, is_new_phase) = (self.out.len(), phase != step.phase.as_ref());
            let when = self.condition_suffix(step.when.as_ref());
            match &step.kind {
                StepKind::Foreach { item, steps, items, .. } => {
                    match self.run.filter(|run| run.items.contains_key(&path)) {
                        None => {
                            let list = one_line(items.source());
                            self.push_comment(&path, &format!("for each {item} in {list}{when}"));
                            self.list_loop(&path, items, item, steps, shown);
                        }
                        Some(run) if self.from.is_some_and(|from| from.belongs_to_step(&path)) => {
                            for name in run.loop_items(&path) {
                                self.list_iteration(&path, item, name.to_string(), steps, shown);
                            }
                        }
                        Some(_) => {} // The loop has finished.
                    }
                }
                StepKind::Call { playbook, with, params, steps } => {
                    if self.run.is_none_or(|run| !run.calls.contains_key(&path)) {
                        self.push_comment(&path, &format!("calls {playbook}{when}"));
                        self.list_call(&path, with, params, steps, shown);
                    }
                }
                StepKind::Action(call) => {
                    let until = step.until.as_ref().map(|until| one_line(until.that.source()));
                    let until = until.map(|until| format!(" until {until}")).unwrap_or_default();
                    self.push_comment(&path, &format!("{}{until}{when}", call.action));
                    self.calls.extend(
                        self.known_call(step, call, shown).map(|call| (path.clone(), call)),
                    );
                    self.list_action(call, shown);
                }
                StepKind::Wait { until, .. } => {
                    self.push_comment(&path, &format!("wait until {}", one_line(until.source())));
                }
                StepKind::Expect { that, .. } => {
                    self.push_comment(&path, &format!("expect {}", one_line(that.source())));
                }
                StepKind::Require { check, .. } => {
                    self.push_comment(&path, &format!("safety check {}", check.name()));
                }
                StepKind::RecordLoss { .. } => self.push_comment(&path, "record the loss"),
                StepKind::RecordNote(_) => self.push_comment(&path, "record a note"),
                StepKind::Approve(_) => self.push_comment(&path, "request approval"),
            }
            if is_new_phase && self.out.len() > start {
                phase = step.phase.as_ref();
                self.out.splice(start..start, phase.map(|title| format!("## {title}")));
            }
        }
        if self.is_preview {
            for step in steps.into_iter().rev() {
                self.list_cleanup(&scope.step(step.name.as_str()), step, shown);
            }
        }
    }

    /// A step's call, unless an argument is still unknown or its condition is false now.
    fn known_call(
        &self,
        step: &Step,
        action: &ActionCall,
        shown: &LoopVariableLabels,
    ) -> Option<Call> {
        let has_placeholders =
            !self.open_params.is_empty() || shown.iter().any(|(_, item)| item.starts_with('<'));
        if has_placeholders
            || step.when.as_ref().is_some_and(|it| it.eval_bool(&self.bindings) == Ok(false))
        {
            return None;
        }
        let args = action
            .args
            .iter()
            .map(|(name, arg)| Some((name.clone(), arg.fill(&self.bindings).ok()?)));
        let args = args.collect::<Option<_>>()?;
        check_call(&action.action, &action.traits, &args, &self.run?.plan).ok()?;
        Some(Call::new(action.action.clone(), args, self.id, self.bindings.now))
    }

    /// Whether an expression has its final value already, whatever the probes and the earlier steps will find.
    fn is_decided(&self, expr: &Expr) -> bool {
        let [cluster, params] = ["cluster", "params"]
            .map(|name| self.bindings.values.get(name).cloned().unwrap_or(Value::Null));
        !self.open_params.iter().any(|name| expr.source().contains(name))
            && bindings::is_static(&cluster, &params, expr)
    }

    fn is_ruled_out(&self, when: Option<&Expr>) -> bool {
        when.is_some_and(|when| {
            self.is_decided(when) && when.eval_bool(&self.bindings) == Ok(false)
        })
    }

    /// The end of a step's line: its condition, unless that is already decided.
    fn condition_suffix(&self, when: Option<&Expr>) -> String {
        let open = when.filter(|when| !self.is_decided(when));
        open.map(|when| format!("{CONDITION_MARK}{})", one_line(when.source()))).unwrap_or_default()
    }

    /// Lists the `finally` entries of a step, which run when its scope ends.
    fn list_cleanup(&mut self, path: &Path, step: &Step, shown: &LoopVariableLabels) {
        let row = self.run.and_then(|run| run.steps.get(path));
        if row.is_some_and(|row| {
            matches!(row.stage, StepStatus::Skipped | StepStatus::Done { changed: false, .. })
        }) {
            return;
        }
        for (index, entry) in step.finally.iter().enumerate() {
            let key = EntryKey { step: path.clone(), list: CleanupList::Finally, index };
            if self.run.is_some_and(|run| run.entries.contains_key(&key))
                || self.is_ruled_out(entry.when.as_ref())
            {
                continue;
            }
            let mut when = self.condition_suffix(entry.when.as_ref());
            if when.is_empty() && row.is_none() {
                when = self.condition_suffix(step.when.as_ref());
            }
            self.push_comment(path, &format!("{CLEANUP_MARK}{}{when}", entry.call.action));
            self.list_action(&entry.call, shown);
        }
    }

    fn list_call(
        &mut self,
        path: &Path,
        with: &BTreeMap<String, Arg>,
        params: &[Param],
        steps: &[Step],
        shown: &LoopVariableLabels,
    ) {
        let is_open = |arg: &Arg| {
            arg.fill(&self.bindings).is_err()
                || matches!(arg, Arg::Template(text) if self.open_params.iter().any(|name| text.source().contains(name)))
        };
        let open = with.iter().filter(|(_, arg)| is_open(arg));
        let open: Vec<String> = open.map(|(name, _)| format!("params.{name}")).collect();
        let given = self.evaluate_call_params(with, params, shown);
        let outer = std::mem::replace(&mut self.open_params, open);
        let own = self.bindings.values.insert("params".to_owned(), given);
        self.list_steps(steps, path, &LoopVariableLabels::new());
        self.bindings.values.extend(own.map(|own| ("params".to_owned(), own)));
        self.open_params = outer;
    }

    fn list_loop(
        &mut self,
        path: &Path,
        items: &Expr,
        item: &str,
        steps: &[Step],
        shown: &LoopVariableLabels,
    ) {
        let known = items.eval(&self.bindings).ok();
        let known = known.as_ref().and_then(Value::as_list).map(|list| {
            list.iter().filter_map(Value::as_str).map(str::to_owned).collect::<Vec<_>>()
        });
        // A list that is empty now may have items by the time the run reads it.
        let known =
            known.filter(|names| !names.is_empty() || !self.is_preview || self.is_decided(items));
        for name in known.unwrap_or_else(|| vec![format!("<{item}>")]) {
            self.list_iteration(path, item, name, steps, shown);
        }
    }

    fn list_iteration(
        &mut self,
        path: &Path,
        item: &str,
        name: String,
        steps: &[Step],
        shown: &LoopVariableLabels,
    ) {
        let mut inner = shown.clone();
        inner.push((item.to_owned(), name.clone()));
        let hidden = self.bindings.values.insert(item.to_owned(), Value::str(name.as_str()));
        self.list_steps(steps, &path.iteration(name), &inner);
        match hidden {
            Some(hidden) => self.bindings.values.insert(item.to_owned(), hidden),
            None => self.bindings.values.remove(item),
        };
    }

    fn evaluate_args(
        &self,
        call: &ActionCall,
        shown: &LoopVariableLabels,
    ) -> BTreeMap<String, Value> {
        call.args
            .iter()
            .map(|(name, arg)| (name.clone(), self.evaluate_arg(name, arg, shown)))
            .collect()
    }

    /// Evaluates an argument. An unknown part becomes a placeholder without hiding the other parts.
    fn evaluate_arg(&self, name: &str, arg: &Arg, shown: &LoopVariableLabels) -> Value {
        match arg {
            Arg::Literal(value) => value.clone(),
            Arg::Template(template) | Arg::Escaped(_, template) => {
                arg.fill(&self.bindings).unwrap_or_else(|_| placeholder(name, template, shown))
            }
            Arg::List(items) => {
                Value::list(items.iter().map(|item| self.evaluate_arg(name, item, shown)).collect())
            }
            Arg::Map(fields) => Value::map(
                fields
                    .iter()
                    .map(|(key, field)| (key.as_str(), self.evaluate_arg(key, field, shown))),
            ),
        }
    }

    /// The parameters of a called playbook, as far as they are known.
    fn evaluate_call_params(
        &self,
        with: &BTreeMap<String, Arg>,
        params: &[Param],
        shown: &LoopVariableLabels,
    ) -> Value {
        Value::map(params.iter().filter_map(|param| {
            let given = with.get(&param.name).map(|arg| self.evaluate_arg(&param.name, arg, shown));
            Some((param.name.as_str(), given.or_else(|| param.default.clone())?))
        }))
    }

    fn list_action(&mut self, action: &ActionCall, shown: &LoopVariableLabels) {
        let args = self.evaluate_args(action, shown);
        let call = Call::new(action.action.clone(), args, self.id, Time(0));
        let commands = self.cell.setup.commands.commands(&call);
        // A change that has no equivalent command is shown by the name of its action.
        if commands.is_empty() && self.is_preview && action.traits.changes.affects_cluster() {
            let member = call.text("member").map(|member| format!(" {member}"));
            self.out.push(format!("{}{}", action.action, member.unwrap_or_default()));
        }
        self.out.extend(commands);
    }

    fn push_comment(&mut self, path: &Path, what: &str) {
        self.out.push(format!("# {path}: {what}"));
    }
}

pub(super) fn one_line(source: &str) -> String {
    source.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Replaces each expression of the argument `name` with `<…>` around the field that it reads, or else around `name`.
fn placeholder(name: &str, template: &Template, shown: &LoopVariableLabels) -> Value {
    let mut text = template.source().to_owned();
    for source in template.expressions().map(Expr::source) {
        let path = source.trim();
        let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
        let field = path.rsplit('.').next().filter(|_| is_path).unwrap_or(name);
        let item = shown.iter().rfind(|(variable, _)| variable == path);
        let label = item.map_or_else(|| format!("<{field}>"), |(_, value)| value.clone());
        text = text.replace(&format!("${{{source}}}"), &label);
    }
    Value::str(text)
}

//! Parses one step: its name, its action or control key, and options such as `when` and `undo`.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use strum::VariantNames;

use super::{
    EnclosingLoops, StepParser, TIMEOUT_RANGE, compile_condition,
    control::ExpectKeys,
    read_line,
    scope::VariableScope,
    until::{parse_until, reject_probe_variables},
};
use crate::rules::{
    action::{ActionSpec, ErrorKind},
    codes, definitions,
    diagnostic::line_and_column,
    expr::{Schema, Type, has_conjunct, nearest_name},
    keys::{Keys as _, keys},
    playbook::{
        arguments,
        model::{ActionCall, Arg, CleanupEntry, DestructionLevel, OnError, Retry, Step, StepKind},
        reads::expressions_mut,
        traits::ActionTraits,
    },
    yaml::{
        Key, Node, YamlValue,
        read::{
            Bounds, DiagnosticSink, MapReader, boolean, duration, first_line_span, list,
            read_keyword, report_unknown_key, suggest, text,
        },
    },
};

/// The keys of control steps, which do not call an action.
pub(super) const CONTROL_KEYS: &[&str] =
    &["foreach", "wait", "expect", "record", "approve", "call", "require"];

/// The allowed range of `retry.attempts`. At the shortest useful delay of 500 ms, 1,000 attempts take 8 minutes.
const RETRY_ATTEMPTS_RANGE: Bounds<u32> = 1..=1000;
/// The allowed range of `retry.delay`.
const RETRY_DELAY_RANGE: Bounds<Duration> = Duration::ZERO..=Retry::DELAY_MAX;
/// The allowed range of `retry.factor`.
const RETRY_FACTOR_RANGE: Bounds<u32> = 1..=10;
/// The default time for which `expect` re-evaluates an unknown result.
const EXPECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The values of `on_error`.
const ON_ERROR: &[&str] = &["fail", "continue"];

/// A key with its unread value.
type Entry<'n> = Option<(&'n Key, &'n Node)>;

keys! {
    /// Every key of a step other than its action or control key, which decides how most of them are read.
    pub(super) struct StepKeys<'n> {
        /// The name of the step, unique in the playbook. Expressions refer to it as `steps.NAME`. Each step also has
        /// one action, or one of `foreach`, `wait`, `expect`, `require`, `record`, `approve` and `call`.
        name: Option<&'n str> = required(SNAKE_NAME);
        /// What the step does, in one line of plain text. Requests, plans and the run's progress show it instead of the
        /// name.
        title: Option<String> = optional(parsed(TEXT, read_line));
        /// Up to 16 named expressions for this step and the later steps of its list, including those inside them. Each
        /// can use those above it, and hides an earlier name.
        r#let: Option<&'n Node> = optional(definitions::schema);
        /// The step is skipped if this condition is false, and fails if it is unknown. A step that stops, masks or
        /// empties a member evaluates it again before each retry, and fails unless it is still true.
        when: Option<&'n Node> = optional(CONDITION);
        /// The time limit for one attempt of an action. By default, the action's own limit. For `expect` and `require`,
        /// how long an unknown result is evaluated again.
        timeout: Entry<'n> = optional(TIMEOUT_RANGE).with_key();
        /// How to retry a failed action.
        retry: Entry<'n> = optional(part("retry")).with_key();
        /// Repeats an action that changes nothing until this condition holds, at most `retry.attempts` times. It can
        /// read the step's own output, but no probe results. An unknown result counts as not yet true, and an unusable
        /// JSON reply fails the step.
        until: Entry<'n> = optional(Either(CONDITION, ExpectKeys::schema)).with_key();
        /// A second name for the output of an action, a loop or a call.
        register: Entry<'n> = optional(SNAKE_NAME).with_key();
        /// The actions that roll this step back if the run fails before its point of no return. Steps are rolled back
        /// in reverse order, and the entries of each step run in the order written.
        undo: Entry<'n> = optional(List(part("entry"))).with_key();
        /// Cleanup actions, registered when the step's action starts. They run when the enclosing loop item, call or
        /// run ends, whatever its outcome. They are skipped if the action succeeded without changing anything.
        finally: Entry<'n> = optional(List(part("entry"))).with_key();
        /// Whether this action is the point of no return. Guards are checked again before it, and nothing is rolled
        /// back after it.
        irreversible: Entry<'n> = optional(BOOL).documented_default(false).with_key();
        /// Whether the run continues after the step fails or, for a loop, after an item fails.
        on_error: Option<&'n Node> = optional(Unread(ON_ERROR)).documented_default("fail");
    }

    /// The keys of an entry of `undo` or `finally`, other than its action.
    pub(super) struct CleanupKeys<'n> {
        /// The entry's action is skipped if this condition is false. If it is unknown, the action is not run and the
        /// run is parked.
        when: Option<&'n Node> = optional(CONDITION);
        /// The time limit for one attempt. By default, the action's own limit.
        timeout: Entry<'n> = optional(TIMEOUT_RANGE).with_key();
        /// How to retry the action if it fails.
        retry: Option<&'n Node> = optional(part("retry"));
    }

    pub(super) struct RetryKeys {
        /// The total number of attempts, including the first.
        attempts: Option<u32> = required(RETRY_ATTEMPTS_RANGE);
        /// The delay between attempts.
        delay: Duration = or(RETRY_DELAY_RANGE, "0s");
        /// Multiplies the delay after each retry, up to an hour. By default, the delay is constant.
        factor: Option<u32> = optional(RETRY_FACTOR_RANGE);
        /// The kinds of error to retry. By default, all of them.
        on: Option<Vec<&'static str>> = optional(List(ErrorKind::VARIANTS));
    }
}

impl StepKeys<'_> {
    /// The step's name, which is empty if it is missing or invalid.
    fn name(&self) -> &str {
        self.name.unwrap_or_default()
    }
}

/// The types that a control step exposes to later steps.
pub(super) struct ControlStepTypes {
    /// The type of `steps.NAME`.
    pub(super) step: Type,
    /// The type of `steps.NAME.output`.
    pub(super) output: Type,
}

impl ControlStepTypes {
    /// Builds the types from the output type and any other fields of `steps.NAME`.
    pub(super) fn new<const N: usize>(output: Type, other_fields: [(&str, Type); N]) -> Self {
        let fields = other_fields.into_iter().chain([("output", output.clone())]);
        let fields = fields.map(|(name, ty)| (name.into(), ty));
        Self { step: Type::record_of(fields), output }
    }
}

impl StepParser<'_, '_> {
    /// Parses one step, and declares its output in `scope`.
    pub(super) fn parse_step(
        &mut self,
        node: &Node,
        scope: &mut VariableScope,
        enclosing: EnclosingLoops,
    ) -> Option<Step> {
        if let Some(phase) = node.get("use") {
            let message = "`use` is allowed only at the top level of a playbook";
            self.sink.add(&codes::NOT_HERE, &phase.span, message);
            return None;
        }
        let mut fields = MapReader::of(node, self.sink)?;
        let options = StepKeys::take(&mut fields, self.sink);
        if let Some(let_node) = options.r#let {
            scope.read_definitions(let_node, &[node], self.sink);
        }
        let name_span = &node.get("name").unwrap_or(node).span;
        if let Some(name) = options.name {
            self.check_unique_step_name(name, name_span);
        }
        let kind_entry = self.take_kind_key(&mut fields, CONTROL_KEYS);
        self.safety_facts.has_unparsed_step |= kind_entry.is_none();
        let mut step = kind_entry.and_then(|(key, value)| {
            if CONTROL_KEYS.contains(&key.name.as_str()) {
                self.parse_control_step(key, value, &options, scope, enclosing)
            } else {
                self.parse_action_step((key, value), &options, name_span, scope, enclosing)
            }
        });
        if let Some(step) = &mut step {
            step.title = options.title;
            scope.substitute(expressions_mut(step), &node.span, self.sink);
            reject_probe_variables(step, options.until.map(|(_, node)| node), self.sink);
        } else {
            // Declare the step anyway, so that later references do not cause more errors.
            let register = options.register.and_then(|(_, node)| node.as_str());
            scope.declare_invalid_step(options.name(), register);
            scope.resolve_definitions(self.sink);
        }
        step
    }

    fn check_unique_step_name(&mut self, name: &str, span: &Range<usize>) {
        if let Some(first) = self.safety_facts.step_spans.get(name) {
            let (line, _) = line_and_column(self.sink.text(), first.start);
            let message = format!("the step `{name}` is already defined on line {line}");
            self.sink.add(&codes::DUPLICATE_STEP, span, message);
        } else {
            self.safety_facts.step_spans.insert(name.to_owned(), span.clone());
        }
    }

    /// Takes the one key that says what a step or cleanup entry does: an action name, or one of the `control` keys. Any
    /// other key that is left in `fields` is reported.
    fn take_kind_key<'n>(
        &mut self,
        fields: &mut MapReader<'n>,
        control: &[&str],
    ) -> Option<(&'n Key, &'n Node)> {
        let is_kind_key = |key: &Key| {
            control.contains(&key.name.as_str()) || self.catalogue.contains_key(key.name.as_str())
        };
        let rest = fields.take_remaining();
        let (kinds, others): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|(key, _)| is_kind_key(key));
        for (key, _) in &others {
            self.report_unknown_step_key(key, fields, control);
        }
        for (key, _) in kinds.iter().skip(1) {
            let message = format!("`{}` is a second action or control key in this step", key.name);
            self.sink.add_help(
                &codes::ONE_ACTION,
                &key.span,
                message,
                "move it to a separate step",
            );
        }
        if kinds.is_empty() && others.is_empty() {
            let at = first_line_span(self.sink.text(), &fields.span);
            let message = "an action or a control key is missing";
            let help = format!("add one of {}, or an action", control.join(", "));
            self.sink.add_help(&codes::ONE_ACTION, &at, message, help);
        }
        kinds.into_iter().next()
    }

    /// Reports a key that is neither a step option nor an action.
    fn report_unknown_step_key(&mut self, key: &Key, fields: &MapReader<'_>, control: &[&str]) {
        let actions: Vec<&str> = self.catalogue.keys().copied().collect();
        let field = nearest_name(
            &key.name,
            fields.requested_keys().iter().copied().chain(control.iter().copied()),
        );
        if key.name.contains('.')
            || (field.is_none() && nearest_name(&key.name, actions.iter().copied()).is_some())
        {
            let message = format!("there is no action `{}`", key.name);
            let prefix = key.name.split('.').next().unwrap_or("");
            let family = actions.iter().filter(|name| name.starts_with(prefix)).copied();
            let family: Vec<&str> = family.collect();
            let shown = if family.is_empty() { &actions } else { &family };
            self.sink.push(&codes::UNKNOWN_ACTION, &key.span, message, suggest(&key.name, shown));
            return;
        }
        let known: Vec<&str> =
            fields.requested_keys().iter().copied().chain(control.iter().copied()).collect();
        report_unknown_key(key, &known, self.sink);
    }

    fn parse_action_step(
        &mut self,
        (key, value): (&Key, &Node),
        options: &StepKeys<'_>,
        name_span: &Range<usize>,
        scope: &mut VariableScope,
        enclosing: EnclosingLoops,
    ) -> Option<Step> {
        let spec = self.catalogue.get(key.name.as_str())?;
        let schema = scope.schema();
        self.check_destroys_declared(key, spec);
        let args = arguments::read(value, key, spec, &schema, self.sink);
        let when = options.when.map(|node| compile_condition(node, &schema, self.sink));
        let timeout = self.parse_timeout(options.timeout);
        let retry = options.retry.map(|(_, node)| parse_retry(node, self.sink));
        let irreversible = self.parse_flag(options.irreversible);
        let on_error = self.parse_on_error(options.on_error, irreversible);
        let on_error = if spec.only_affects_notifications && !irreversible {
            OnError::Continue
        } else {
            on_error
        };
        self.check_action_safety_rules(
            key,
            spec,
            value,
            options,
            irreversible.then_some((name_span, enclosing)),
        );
        let member = value.get("member").and_then(Node::as_str);
        if let Some(member) = member.filter(|_| {
            spec.fences
                && !self.safety_facts.has_unparsed_step
                && !self.safety_facts.is_after_approval
        }) {
            let when = options.when.and_then(Node::as_str).unwrap_or_default();
            self.check_fence_guard(
                key,
                member,
                &scope.definitions.substituted_source(when, &schema),
            );
        }

        scope.declare_step_output(options.name(), Type::record([("output", spec.output.clone())]));
        let register = self.parse_register(options.register, &spec.output, scope);
        scope.resolve_definitions(self.sink);
        let cleanup_schema = scope.schema_for_cleanup(&spec.output);
        let undo = self.parse_cleanup_entries(options.undo, &cleanup_schema);
        let finally = self.parse_cleanup_entries(options.finally, &cleanup_schema);
        let call = args.map(|args| action_call(spec, args));
        let until = options
            .until
            .map(|entry| parse_until(entry, call.as_ref(), retry.is_some(), scope, self.sink));
        Some(Step {
            name: options.name().to_owned(),
            kind: StepKind::Action(call?),
            when: transpose(when)?,
            timeout: timeout.unwrap_or(spec.timeout),
            retry: retry.unwrap_or_default(),
            until: transpose(until)?,
            register,
            undo,
            finally,
            irreversible,
            on_error,
            title: None,
            phase: None,
            is_hook: false,
        })
    }

    /// Checks an action step against the rules for rollback and fencing. `irreversible` is set if the step is the point
    /// of no return, and has the span of its name and the loops around it.
    fn check_action_safety_rules(
        &mut self,
        key: &Key,
        spec: &ActionSpec,
        value: &Node,
        options: &StepKeys<'_>,
        irreversible: Option<(&Range<usize>, EnclosingLoops)>,
    ) {
        if let Some((name_span, enclosing)) = irreversible {
            self.record_irreversible_step(name_span, enclosing);
            self.safety_facts.is_past_no_return |= options.when.is_none();
            if let Some((undo, _)) = options.undo {
                let message = "the undo of an irreversible step never runs";
                self.sink.add(&codes::NOT_HERE, &undo.span, message);
            }
        } else if spec.has_no_rollback
            && !self.safety_facts.is_past_no_return
            && !self.safety_facts.has_unparsed_step
        {
            let message = format!("{} cannot be rolled back", spec.name);
            let help = "add `irreversible: true`, or move it into `undo` or `finally`";
            self.sink.add_help(&codes::FINAL_FORWARD, &key.span, message, help);
        }
        self.safety_facts.chose_survivor |= spec.selects_survivor;
        self.safety_facts.finds_corrupt_member |=
            spec.role == Some(crate::rules::action::Role::FindCorrupt);
        let fences = spec.fences && !self.safety_facts.has_unparsed_step;
        if fences && self.safety_facts.irreversible_spans.is_empty() && options.undo.is_none() {
            let message =
                format!("{} has no undo, so a failure would leave the member down", spec.name);
            let help = "add `undo`, or move the step after the point of no return";
            self.safety_facts.report_unsafe(
                &codes::FENCE_WITHOUT_UNDO,
                &key.span,
                (&message, help),
                self.sink,
            );
        }
        let member = value.get("member").and_then(Node::as_str);
        if let Some((undo, entries)) = options.undo.filter(|_| fences)
            && let Some(inverse) = spec.undo.filter(|inverse| !may_call_action(entries, inverse, member))
            // Do not warn if the undo fences the member again: it is then meant to leave the member down.
            && !self.catalogue.values().any(|action| action.fences && may_call_action(entries, action.name, member))
        {
            let message = format!("no `undo` entry rolls back {}", spec.name);
            let help = format!("add {inverse} for the same `member`");
            self.sink.add_help(&codes::NOT_THE_INVERSE, &undo.span, message, help);
        }
    }

    /// Checks the `when` of a step that fences a member before any approval. Reports the step unless its `when`
    /// requires that the member serves no clients.
    fn check_fence_guard(&mut self, key: &Key, member: &str, when: &str) {
        let variable = member.trim_start_matches("${").trim_end_matches('}');
        let help =
            format!("put an `approve` step before it, or `when: 'etcd.members[{variable}].quiet'`");
        let (code, message) = match FenceCondition::classify(when, member) {
            FenceCondition::Quiet => return,
            FenceCondition::NotServing => (
                &codes::WEAK_FENCE_GUARD,
                "is refused at run time if the member may still serve other clients",
            ),
            FenceCondition::Missing => (
                &codes::FENCE_BEFORE_APPROVE,
                "may take down a serving member before the run requests approval",
            ),
        };
        self.sink.add_help(code, &key.span, format!("{} {message}", key.name), help);
    }

    /// Marks the playbook as unsafe if an action builds a new cluster and the playbook does not declare
    /// `destroys: data`. The data loss guards depend on that declaration.
    fn check_destroys_declared(&mut self, key: &Key, spec: &ActionSpec) {
        if spec.builds_cluster && self.destroys != DestructionLevel::Data {
            let message =
                format!("{} can lose data, which the playbook does not declare", spec.name);
            let help = "write `destroys: data` in the spec";
            self.safety_facts.report_unsafe(
                &codes::DESTROYS_LESS,
                &key.span,
                (&message, help),
                self.sink,
            );
        }
    }

    fn parse_control_step(
        &mut self,
        key: &Key,
        value: &Node,
        options: &StepKeys<'_>,
        scope: &mut VariableScope,
        enclosing: EnclosingLoops,
    ) -> Option<Step> {
        self.report_misplaced_options(key, options);
        let when = options.when.map(|node| compile_condition(node, &scope.schema(), self.sink));
        let on_error = self.parse_on_error(options.on_error, /* irreversible */ false);
        let timeout = self.parse_timeout(options.timeout).unwrap_or(EXPECT_TIMEOUT);
        let (kind, types) =
            self.parse_control_kind(key, value, (options, on_error), scope, enclosing);
        let mut register = None;
        if let Some(ControlStepTypes { step, output }) = types {
            scope.declare_step_output(options.name(), step);
            register = self.parse_register(options.register, &output, scope);
        } else {
            scope.declare_step_output(options.name(), Type::record([]));
        }
        scope.resolve_definitions(self.sink);
        Some(Step {
            name: options.name().to_owned(),
            kind: kind?,
            when: transpose(when)?,
            timeout,
            retry: Retry::default(),
            until: None,
            register,
            undo: Vec::new(),
            finally: Vec::new(),
            irreversible: false,
            on_error,
            title: None,
            phase: None,
            is_hook: false,
        })
    }

    /// Reports the options that cannot be used with this control key.
    fn report_misplaced_options(&mut self, key: &Key, options: &StepKeys<'_>) {
        let mut misplaced =
            vec![options.retry, options.until, options.undo, options.finally, options.irreversible];
        if !["foreach", "call"].contains(&key.name.as_str()) {
            misplaced.push(options.register);
        }
        if ["foreach", "call", "wait", "approve"].contains(&key.name.as_str()) {
            misplaced.push(options.timeout);
        }
        for (field, _) in misplaced.into_iter().flatten() {
            let message = format!("`{}` cannot be used with `{}`", field.name, key.name);
            self.sink.add(&codes::NOT_HERE, &field.span, message);
        }
    }

    fn parse_control_kind(
        &mut self,
        key: &Key,
        value: &Node,
        (options, on_error): (&StepKeys<'_>, OnError),
        scope: &VariableScope,
        enclosing: EnclosingLoops,
    ) -> (Option<StepKind>, Option<ControlStepTypes>) {
        // An `approve` step satisfies the checks for prior approval only if it has no `when`. Inside a loop, it
        // satisfies them only for the later steps of that loop.
        let is_unconditional = options.when.is_none();
        match key.name.as_str() {
            "foreach" => self.parse_foreach(options.name(), value, scope, enclosing),
            "wait" => (self.parse_wait(value, scope), None),
            "expect" => (self.parse_expect(value, scope), None),
            "require" => (
                self.parse_require(value, scope),
                Some(ControlStepTypes::new(Type::record([]), [])),
            ),
            "record" => {
                let kind = self.parse_record(value, scope);
                self.safety_facts.has_unparsed_step |= kind.is_none();
                (kind, None)
            }
            "approve" => {
                self.safety_facts.is_after_approval |= is_unconditional;
                let output =
                    Type::record([("reachable", Type::list(Type::Str)), ("by_person", Type::Bool)]);
                (self.parse_approve(value, enclosing), Some(ControlStepTypes::new(output, [])))
            }
            _ => {
                let (kind, types) =
                    self.parse_call(value, scope, (enclosing, is_unconditional), on_error);
                self.safety_facts.has_unparsed_step |= types.is_none();
                (kind, types.or_else(|| Some(ControlStepTypes::new(Type::Any, []))))
            }
        }
    }

    fn parse_register(
        &mut self,
        entry: Entry<'_>,
        output: &Type,
        scope: &mut VariableScope,
    ) -> Option<String> {
        let (_, node) = entry?;
        let name = text(node, self.sink)?;
        scope.declare_variable(name, &node.span, output.clone(), self.sink);
        Some(name.to_owned())
    }

    fn parse_timeout(&mut self, entry: Entry<'_>) -> Option<Duration> {
        entry.and_then(|(_, node)| duration(node, &TIMEOUT_RANGE, self.sink))
    }

    fn parse_flag(&mut self, entry: Entry<'_>) -> bool {
        entry.and_then(|(_, node)| boolean(node, self.sink)).unwrap_or(false)
    }

    fn parse_on_error(&mut self, node: Option<&Node>, irreversible: bool) -> OnError {
        let Some(node) = node else { return OnError::Fail };
        if read_keyword(node, ON_ERROR, self.sink) != Some("continue") {
            return OnError::Fail;
        }
        if irreversible {
            let message = "an irreversible step cannot have `on_error: continue`";
            self.sink.add(&codes::IRREVERSIBLE_CONTINUE, &node.span, message);
        }
        OnError::Continue
    }

    /// Parses the entries of `undo` or `finally`.
    fn parse_cleanup_entries(&mut self, entry: Entry<'_>, schema: &Schema) -> Vec<CleanupEntry> {
        let Some(items) = entry.and_then(|(_, node)| list(node, self.sink)) else {
            return Vec::new();
        };
        items.iter().filter_map(|item| self.parse_cleanup_entry(item, schema)).collect()
    }

    fn parse_cleanup_entry(&mut self, node: &Node, schema: &Schema) -> Option<CleanupEntry> {
        let mut fields = MapReader::of(node, self.sink)?;
        let CleanupKeys { when, timeout, retry } = CleanupKeys::take(&mut fields, self.sink);
        let (key, value) = self.take_kind_key(&mut fields, &[])?;
        let spec = self.catalogue.get(key.name.as_str())?;
        self.check_destroys_declared(key, spec);
        if spec.role.is_some_and(crate::rules::action::Role::controls_power) {
            let message = format!("{} cannot be used in `undo` or `finally`", spec.name);
            let help = "make it a step, so that the engine's safety checks apply";
            self.sink.add_help(&codes::BAD_ARGUMENT, &key.span, message, help);
        }
        let args = arguments::read(value, key, spec, schema, self.sink);
        let when = when.map(|node| compile_condition(node, schema, self.sink));
        let timeout = self.parse_timeout(timeout);
        let retry = retry.map(|node| parse_retry(node, self.sink));
        Some(CleanupEntry {
            call: action_call(spec, args?),
            when: transpose(when)?,
            timeout: timeout.unwrap_or(spec.timeout),
            retry: retry.unwrap_or_default(),
        })
    }
}

/// Converts the result of parsing an optional key. An absent key (`None`) gives `Some(None)`, and an invalid one
/// (`Some(None)`) gives `None`.
#[expect(clippy::option_option, reason = "absent, not understood and read are three answers")]
fn transpose<T>(read: Option<Option<T>>) -> Option<Option<T>> {
    match read {
        None => Some(None),
        Some(None) => None,
        Some(Some(value)) => Some(Some(value)),
    }
}

/// What a step's `when` requires of the member that the step fences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceCondition {
    /// The member is proven to serve no client.
    Quiet,
    /// The member does not answer quorate. It may still answer others.
    NotServing,
    /// The condition requires neither.
    Missing,
}

impl FenceCondition {
    /// Classifies a condition. `member` is the step's argument as written, such as `${m}`.
    pub(crate) fn classify(condition: &str, member: &str) -> Self {
        let variable = member.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let Some(variable) = variable.map(str::trim) else { return Self::Missing };
        if has_conjunct(condition, &format!("etcd.members[{variable}].quiet")) {
            Self::Quiet
        } else if has_conjunct(condition, &format!("!etcd.members[{variable}].serving")) {
            Self::NotServing
        } else {
            Self::Missing
        }
    }
}

/// Whether any of the `undo` entries in `entries` may call `action` with a `member` argument that is written exactly
/// like `member`.
fn may_call_action(entries: &Node, action: &str, member: Option<&str>) -> bool {
    let YamlValue::Seq(entries) = &entries.kind else { return true }; // A non-list is reported elsewhere.
    let is_never = |when: &Node| {
        when.as_str() == Some("false")
            || super::literal_value(when).and_then(|it| it.as_bool()) == Some(false)
    };
    let mut runnable = entries.iter().filter(|entry| !entry.get("when").is_some_and(is_never));
    runnable.any(|entry| {
        entry.get(action).is_some_and(|args| args.get("member").and_then(Node::as_str) == member)
    })
}

pub(super) fn action_call(spec: &ActionSpec, args: BTreeMap<String, Arg>) -> ActionCall {
    let (changes, on_resume) =
        spec.scope_and_resume_policy(|name| args.get(name).and_then(Arg::literal_text));
    let traits = ActionTraits { changes, on_resume, ..ActionTraits::from(spec) };
    ActionCall { action: spec.name.to_owned(), traits, args }
}

pub(super) fn parse_retry(node: &Node, sink: &mut DiagnosticSink<'_>) -> Retry {
    let Some(keys) = RetryKeys::read(node, sink) else { return Retry::default() };
    Retry {
        attempts: keys.attempts.unwrap_or(Retry::default().attempts),
        delay: keys.delay,
        factor: keys.factor,
        on: keys.on.into_iter().flatten().filter_map(ErrorKind::parse).collect(),
    }
}

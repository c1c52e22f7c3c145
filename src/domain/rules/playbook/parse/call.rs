//! Parses `call` steps, which inline the steps of another playbook.
//!
//! A called playbook is parsed before its caller, which is checked against the callee's [`CalleeSummary`]. The resolved
//! steps are copied into the caller, so a run never looks up a playbook.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use super::{
    EnclosingLoops, StepParser, control::LOOP_DEPTH_MAX, scope::VariableScope,
    steps::ControlStepTypes, verify::verify_step_name,
};
use crate::{
    base::id::PlaybookName,
    rules::{
        codes,
        document::DocumentKind,
        expr::{Expr, Template},
        keys::{Keys as _, keys},
        playbook::{
            arguments,
            model::{Arg, CalleeSummary, OnError, Playbook, Retry, Step, StepKind, VERIFY_TIMEOUT},
            params::Param,
            phases::all_step_nodes,
        },
        unread::UnreadableDocuments,
        yaml::{
            Node,
            read::{MapReader, NamingConvention, suggest},
        },
    },
};

/// The maximum nesting depth of playbook calls.
const CALL_DEPTH_MAX: usize = 3;
/// The maximum number of steps including called playbooks: four times the limit of one list.
const STEPS_TOTAL_MAX: usize = 400;
/// The poll interval for a called playbook's `verify`.
const VERIFY_POLL: Duration = Duration::from_millis(500);

/// The playbooks that a `call` step can refer to.
#[derive(Debug, Default)]
pub struct Callees {
    /// The playbooks that have been parsed successfully.
    pub parsed: BTreeMap<PlaybookName, Arc<Playbook>>,
    /// The call cycle of each playbook that is part of one.
    pub cycles: BTreeMap<PlaybookName, Vec<PlaybookName>>,
    /// The names of all playbooks, including those with errors.
    pub names: Vec<String>,
    /// The documents that could not be read, whose errors were already reported.
    pub unreadable: UnreadableDocuments,
}

/// The names of the playbooks that a spec calls, found without fully parsing it.
pub fn called_playbooks(spec: &Node) -> Vec<PlaybookName> {
    playbooks_called_in(spec.get("steps"))
}

/// The names of the playbooks that a list of steps calls, including through its phases.
pub(crate) fn playbooks_called_in(steps: Option<&Node>) -> Vec<PlaybookName> {
    let calls = all_step_nodes(steps).into_iter().filter_map(|step| step.get("call"));
    calls.filter_map(|call| call.get("playbook")?.as_str()).map(PlaybookName::from).collect()
}

keys! {
    pub(super) struct CallKeys<'n> {
        /// The playbook to call.
        playbook: Option<&'n Node> = required(Unread(KEBAB_NAME));
        /// The called playbook's parameters, by name. Strings may contain `${…}`.
        with: Option<&'n Node> = optional(ANY_MAP);
    }
}

impl StepParser<'_, '_> {
    /// Parses a `call` step, and returns it with its output type. `is_unconditional` is true if the step has no `when`.
    pub(super) fn parse_call(
        &mut self,
        node: &Node,
        scope: &VariableScope,
        (enclosing, is_unconditional): (EnclosingLoops, bool),
        on_error: OnError,
    ) -> (Option<StepKind>, Option<ControlStepTypes>) {
        let Some(CallKeys { playbook, with }) = CallKeys::read(node, self.sink) else {
            return (None, None);
        };
        let Some(name_node) = playbook else { return (None, None) };
        let Some(name) = NamingConvention::Kebab.read(name_node, self.sink) else {
            return (None, None);
        };
        let Some(callee) = self.resolve_callee(name, &name_node.span) else { return (None, None) };
        let with = self.parse_call_params(with, &callee, &name_node.span, scope);
        self.check_call_safety(&callee, &name_node.span, enclosing, on_error);
        self.safety_facts.is_after_approval |=
            is_unconditional && callee.summary.has_unconditional_approval;
        let kind = with.map(|with| StepKind::Call {
            playbook: callee.name.clone(),
            with,
            params: callee.params.clone(),
            steps: steps_with_verify(&callee),
        });
        (kind, Some(ControlStepTypes::new(callee.summary.output.clone(), [])))
    }

    fn resolve_callee(&mut self, name: &str, span: &Range<usize>) -> Option<Arc<Playbook>> {
        if let Some(callee) = self.callees.parsed.get(name) {
            return Some(callee.clone());
        }
        let known: Vec<&str> = self.callees.names.iter().map(String::as_str).collect();
        if let Some(cycle) = self.callees.cycles.get(name) {
            let names: Vec<_> = cycle.iter().map(PlaybookName::as_str).collect();
            let message = format!("`{name}` is in a call cycle: {}", names.join(" calls "));
            self.sink.add(&codes::CALL_CIRCLE, span, message);
        } else if self.callees.unreadable.has(DocumentKind::Playbook, name)
            || !known.contains(&name)
                && self.callees.unreadable.may_contain(DocumentKind::Playbook, name)
        {
            self.calls_unreadable_playbook = true;
        } else if known.contains(&name) {
            let message = format!("the called playbook `{name}` has errors");
            self.sink.add(&codes::UNKNOWN_PLAYBOOK, span, message);
        } else {
            let message = format!("there is no playbook `{name}`");
            self.sink.push(&codes::UNKNOWN_PLAYBOOK, span, message, suggest(name, &known));
        }
        None
    }

    /// Parses `with`, and checks it against the called playbook's parameters.
    fn parse_call_params(
        &mut self,
        node: Option<&Node>,
        callee: &Playbook,
        span: &Range<usize>,
        scope: &VariableScope,
    ) -> Option<BTreeMap<String, Arg>> {
        let diagnostics_before = self.sink.count();
        let mut given = BTreeMap::new();
        let mut given_names = Vec::new();
        if let Some(mut fields) = node.and_then(|node| MapReader::of(node, self.sink)) {
            for (key, value) in fields.take_remaining() {
                given_names.push(key.name.as_str());
                let Some(arg) = self.parse_param_value(value, scope) else { continue };
                let checked = check_callee_param(callee, &key.name, &arg);
                if let Err((message, help)) = checked {
                    self.sink.push(&codes::BAD_WITH, &value.span, message, help);
                }
                given.insert(key.name.clone(), arg);
            }
        }
        for param in missing_params(&callee.params, |name| given_names.contains(&name)) {
            let message = format!("{} needs the parameter `{}`", callee.name, param.name);
            let help = format!("add `with: {{{}: …}}`", param.name);
            self.sink.add_help(&codes::BAD_WITH, span, message, help);
        }
        (self.sink.count() == diagnostics_before).then_some(given)
    }

    pub(super) fn parse_param_value(&mut self, node: &Node, scope: &VariableScope) -> Option<Arg> {
        if let Some(source) = node.as_str() {
            let compiled = Template::compile(source, &scope.schema());
            return match compiled {
                Ok(template) => Some(Arg::Template(template)),
                Err(problems) => {
                    self.sink.add_expression_errors(node, problems);
                    None
                }
            };
        }
        let value = super::literal_value(node);
        if value.is_none() {
            self.sink.report_wrong_type(node, "a parameter value");
        }
        value.map(Arg::Literal)
    }

    /// Checks a `call` step against the playbook-wide safety rules, such as that the caller declares what the callee
    /// destroys. Also records for the caller whether the callee requests approval, chooses a survivor or records a
    /// loss.
    fn check_call_safety(
        &mut self,
        callee: &Playbook,
        span: &Range<usize>,
        enclosing: EnclosingLoops,
        on_error: OnError,
    ) {
        let summary = &callee.summary;
        if callee.destroys > self.destroys {
            let message = format!(
                "{} declares `destroys: {}`, but its caller does not",
                callee.name,
                callee.destroys.label()
            );
            let help =
                format!("write `destroys: {}` in the caller's spec", callee.destroys.label());
            self.safety_facts.report_unsafe(
                &codes::DESTROYS_LESS,
                span,
                (&message, &help),
                self.sink,
            );
        }
        if let Some(why) = &summary.refusal {
            self.safety_facts.refusal.get_or_insert_with(|| format!("in {}, {why}", callee.name));
        }
        if summary.irreversible {
            self.record_irreversible_step(span, enclosing);
            if on_error == OnError::Continue {
                let message = "a call to an irreversible playbook cannot have `on_error: continue`";
                self.sink.add(&codes::IRREVERSIBLE_CONTINUE, span, message);
            }
        }
        if !summary.approval_sections.is_empty() {
            self.check_approval_placement(span, enclosing);
        }
        self.check_call_limits(summary, span, enclosing);
        self.safety_facts.chose_survivor |= summary.chooses_survivor;
        self.safety_facts.recorded_loss |= summary.records_loss;
        self.safety_facts
            .approval_sections
            .extend(summary.approval_sections.iter().map(|show| (span.clone(), show.clone())));
        let callee_document = (callee.name.clone(), summary.document.clone());
        self.called.extend(summary.called.clone().into_iter().chain([callee_document]));
    }

    fn check_call_limits(
        &mut self,
        summary: &CalleeSummary,
        span: &Range<usize>,
        enclosing: EnclosingLoops,
    ) {
        let safety_facts = &mut self.safety_facts;
        safety_facts.loop_depth = safety_facts.loop_depth.max(enclosing.depth + summary.loop_depth);
        safety_facts.call_depth = safety_facts.call_depth.max(summary.call_depth + 1);
        safety_facts.step_count += summary.step_count;
        let (loops, calls, steps) = (
            enclosing.depth + summary.loop_depth,
            safety_facts.call_depth,
            safety_facts.step_count,
        );
        for (count, limit, what) in [
            (loops, LOOP_DEPTH_MAX, "nested loops"),
            (calls, CALL_DEPTH_MAX, "nested calls"),
            (steps, STEPS_TOTAL_MAX, "steps"),
        ] {
            if count > limit {
                let message =
                    format!("more than {limit} {what}, including those of called playbooks");
                self.sink.add(&codes::OUT_OF_RANGE, span, message);
            }
        }
    }
}

/// Checks that `playbook` has the parameter `name` and that `arg` fits it. The error is a message and an optional hint.
pub fn check_callee_param(
    playbook: &Playbook,
    name: &str,
    arg: &Arg,
) -> Result<(), (String, Option<String>)> {
    let names: Vec<&str> = playbook.params.iter().map(|param| param.name.as_str()).collect();
    match playbook.params.iter().find(|param| param.name == name) {
        None => {
            let message = format!("{} has no parameter `{name}`", playbook.name);
            Err((message, suggest(name, &names)))
        }
        Some(param) => arguments::check_param_arg(param, arg).map_err(|message| (message, None)),
    }
}

/// The required parameters that are not given.
pub fn missing_params(
    params: &[Param],
    is_given: impl Fn(&str) -> bool,
) -> impl Iterator<Item = &Param> {
    params.iter().filter(move |param| param.required && !is_given(&param.name))
}

/// The called playbook's steps, followed by a step that waits for its `verify`.
fn steps_with_verify(callee: &Playbook) -> Vec<Step> {
    let mut steps = callee.steps.clone();
    let message = callee.verify_message.clone();
    steps.extend(callee.verify.clone().map(|until| verify_step(until, message, &steps)));
    steps
}

fn verify_step(until: Expr, message: Option<Template>, steps: &[Step]) -> Step {
    let name = verify_step_name(steps);
    let (r#for, timeout, poll) = (Duration::ZERO, VERIFY_TIMEOUT, VERIFY_POLL);
    Step {
        name,
        kind: StepKind::Wait { until, r#for, timeout, poll, message },
        when: None,
        timeout,
        retry: Retry::default(),
        until: None,
        register: None,
        undo: Vec::new(),
        finally: Vec::new(),
        irreversible: false,
        on_error: OnError::Fail,
        title: None,
        phase: None,
        is_hook: false,
    }
}

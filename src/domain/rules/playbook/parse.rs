//! Parses a YAML document into a [`Playbook`], and reports all its problems.
//!
//! Parsing takes one pass. A `VariableScope` holds the output types of the earlier steps, so each expression is
//! type-checked in place. `PlaybookSafetyFacts` collects the facts for playbook-wide rules, such as a single point of
//! no return and approval before fencing.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use sha2::{Digest, Sha256};

use super::{
    model::{CalleeSummary, DestructionLevel, Playbook, Step},
    phases::all_step_nodes,
};
use crate::{
    base::id::PlaybookName,
    rules::{
        action::Catalogue,
        codes,
        document::DocumentHeader,
        expr::{Expr, Schema, Type},
        hook::Hook,
        vocabulary,
        yaml::{
            Node, ScalarValue, YamlValue,
            read::{
                Bounds, DiagnosticSink, MapReader, boolean, duration, list, read_keyword, text,
            },
        },
    },
};

pub mod call;
mod control;
pub mod grammar;
mod include;
mod laws;
mod params;
mod scope;
mod steps;
mod until;
mod verify;

use call::Callees;
use laws::PlaybookSafetyFacts;
pub(crate) use params::literal_value;
use scope::VariableScope;
pub(crate) use steps::FenceCondition;
use verify::read_verify;

/// The allowed range for the timeout of an attempt, a wait or a whole run.
pub(crate) const TIMEOUT_RANGE: Bounds<Duration> =
    Duration::from_millis(1)..=Duration::from_hours(24);
/// The default timeout of a run. It is generous: rebuilding three members by hand takes 14 s.
const DEFAULT_RUN_TIMEOUT: Duration = Duration::from_hours(1);
/// The maximum length of a list of steps, so that an approver can still read it. The shipped rebuild has 22 steps.
const STEPS_MAX: usize = 100;
/// The maximum length of a step's title and of a parameter's description.
const LINE_CHARS_MAX: usize = 200;

/// Parses a playbook's spec. `document` is its source text, and `callees` the playbooks that it may call.
///
/// A playbook may be returned even if errors were reported, and must then not be used. If it calls an unreadable
/// playbook, the result is `None` without a further diagnostic.
pub fn playbook(
    header: &DocumentHeader<'_>,
    document: &str,
    catalogue: &Catalogue,
    callees: &Callees,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Playbook> {
    parse_with_hooks(
        header,
        document,
        catalogue,
        callees,
        &mut [],
        vocabulary::playbook_schema,
        sink,
    )
}

/// Like [`playbook`], and adds the steps of the hooks that apply to it. `variables` gives the variables of its
/// expressions, from the type of its parameters.
pub(crate) fn parse_with_hooks(
    header: &DocumentHeader<'_>,
    document: &str,
    catalogue: &Catalogue,
    callees: &Callees,
    hooks: &mut [Hook<'_>],
    variables: fn(Type) -> Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Playbook> {
    let mut fields = MapReader::of(header.spec, sink)?;
    let destroys = fields.get("destroys");
    let is_helper = fields.get("helper").and_then(|node| boolean(node, sink)).unwrap_or(false);
    let (params_node, let_node) = (fields.get("params"), fields.get("let"));
    let timeout = fields.get("timeout").and_then(|node| duration(node, &TIMEOUT_RANGE, sink));
    let (steps, verify) = (fields.require("steps", sink), fields.get("verify"));
    fields.finish(sink);

    let destroys = destroys.map(|node| (read_destruction_level(node, sink), node.span.clone()));
    let level = destroys.as_ref().map_or(DestructionLevel::Nothing, |(level, _)| *level);
    let params = params_node.map_or_default(|node| params::parse_params(node, sink));
    let outer = VariableScope::new(variables(params::params_record_type(params_node, &params)));
    let mut scope = outer.clone();
    if let Some(node) = let_node {
        scope.read_definitions(node, &all_step_nodes(steps), sink);
    }
    let mut parser = StepParser {
        catalogue,
        callees,
        sink,
        destroys: level,
        safety_facts: PlaybookSafetyFacts::default(),
        called: BTreeMap::new(),
        included: vec![document.to_owned()],
        calls_unreadable_playbook: false,
    };
    let steps =
        steps.map(|node| parser.parse_top_level_steps(&header.name, node, &mut scope, hooks));
    let StepParser { safety_facts: mut facts, called, included, calls_unreadable_playbook, .. } =
        parser;
    // Stop if there are no steps, because the remaining checks would only repeat that error.
    let mut steps = steps?;
    scope.report_waiting_definitions(sink);
    facts.check_safety_rules(destroys.as_ref(), &params, verify.is_some(), sink);
    facts.check_fencing(&steps, &header.name_span, sink);
    let verify = verify.filter(|_| !facts.has_phase_error);
    let verify =
        verify.and_then(|node| read_verify(node, catalogue, scope.clone(), &mut steps, sink));
    let (verify, verify_message) = verify.unzip();
    if calls_unreadable_playbook {
        return None;
    }
    let document = included.join("\n---\n");
    let parts = std::iter::once(document.as_str()).chain(called.values().map(|text| &**text));
    let text = parts.collect::<Vec<_>>().join("\n---\n");
    Some(Playbook {
        name: PlaybookName::from(header.name.as_str()),
        description: header.description.clone(),
        destroys: level,
        is_helper,
        params,
        timeout: timeout.unwrap_or(DEFAULT_RUN_TIMEOUT),
        steps,
        verify,
        verify_message: verify_message.flatten(),
        digest: sha256_hex(&text),
        text,
        summary: CalleeSummary {
            document: document.into(),
            called,
            output: Type::record_of(scope.outputs_missing_from(&outer)),
            irreversible: !facts.irreversible_spans.is_empty(),
            has_unconditional_approval: facts.is_after_approval,
            approval_sections: facts.approval_sections.into_iter().map(|(_, show)| show).collect(),
            chooses_survivor: facts.chose_survivor,
            records_loss: facts.recorded_loss,
            loop_depth: facts.loop_depth,
            call_depth: facts.call_depth,
            step_count: facts.step_count,
            refusal: facts.refusal,
        },
    })
}

/// An invalid level counts as the worst one.
fn read_destruction_level(node: &Node, sink: &mut DiagnosticSink<'_>) -> DestructionLevel {
    let got = read_keyword(node, &DestructionLevel::ALL.map(DestructionLevel::label), sink);
    let level = DestructionLevel::ALL.into_iter().find(|level| Some(level.label()) == got);
    level.unwrap_or(DestructionLevel::Data)
}

/// Reads a title or a description: one line of plain text.
fn read_line(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let line = text(node, sink)?.trim();
    if line.is_empty() || line.contains('\n') || line.chars().count() > LINE_CHARS_MAX {
        let message = format!("one line of 1 to {LINE_CHARS_MAX} characters was expected here");
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
    } else if line.contains("${") {
        let message = "`${…}` is not expanded here";
        sink.add_help(&codes::NOT_HERE, &node.span, message, "write plain text");
    }
    Some(line.to_owned())
}

/// The SHA-256 digest of `text`, in hex.
pub fn sha256_hex(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Compiles a condition, written as a string or as a YAML boolean.
pub fn compile_condition(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Expr> {
    compile_node(node, sink, |source| Expr::compile_bool(source, schema))
}

/// Compiles an expression of any type.
pub fn compile_expression(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Expr> {
    compile_node(node, sink, |source| Expr::compile(source, schema))
}

fn compile_node(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
    compile: impl FnOnce(&str) -> Result<Expr, Vec<crate::rules::expr::CompileProblem>>,
) -> Option<Expr> {
    let source = match &node.kind {
        YamlValue::Scalar(ScalarValue::Bool(flag), _) => {
            if *flag {
                "true"
            } else {
                "false"
            }
        }
        YamlValue::Scalar(..) | YamlValue::Seq(_) | YamlValue::Map(_) => text(node, sink)?,
    };
    compile(source).map_err(|problems| sink.add_expression_errors(node, problems)).ok()
}

/// The state for parsing the steps of one playbook.
struct StepParser<'s, 't> {
    catalogue: &'s Catalogue,
    callees: &'s Callees,
    sink: &'s mut DiagnosticSink<'t>,
    /// The playbook's `destroys` declaration.
    destroys: DestructionLevel,
    /// The facts collected so far for the playbook-wide safety checks.
    safety_facts: PlaybookSafetyFacts,
    /// The documents of all playbooks that are called, directly or indirectly.
    called: BTreeMap<PlaybookName, Arc<str>>,
    /// The documents that the steps come from: the playbook's, then those of its phases and hooks.
    included: Vec<String>,
    /// Whether the playbook calls an unreadable one, whose error is reported in its own file.
    calls_unreadable_playbook: bool,
}

/// The loops that enclose a list of steps.
#[derive(Clone, Copy, Debug, Default)]
struct EnclosingLoops {
    depth: usize,
    /// Whether any enclosing loop runs items in parallel.
    parallel: bool,
}

impl StepParser<'_, '_> {
    /// Reads a list of steps.
    fn parse_steps(
        &mut self,
        node: &Node,
        scope: &mut VariableScope,
        enclosing: EnclosingLoops,
    ) -> Vec<Step> {
        let items = self.checked_step_nodes(node);
        let mut steps = Vec::with_capacity(items.len()); // Steps are large and long-lived.
        steps.extend(items.iter().filter_map(|item| self.parse_step(item, scope, enclosing)));
        steps
    }

    /// The items of a list of steps. Checks its length and adds it to the step count.
    fn checked_step_nodes<'n>(&mut self, node: &'n Node) -> &'n [Node] {
        let Some(items) = list(node, self.sink) else { return &[] };
        if items.is_empty() || items.len() > STEPS_MAX {
            let message = format!("a list of steps must have 1 to {STEPS_MAX} entries");
            self.sink.add(&codes::OUT_OF_RANGE, &node.span, message);
        }
        self.safety_facts.step_count += items.len();
        items
    }

    /// Records a point of no return, and rejects one inside a loop.
    fn record_irreversible_step(&mut self, span: &Range<usize>, enclosing: EnclosingLoops) {
        if enclosing.depth > 0 {
            let message =
                "an irreversible step in a loop would be a point of no return for each item";
            let help = "move the step out of the loop: nothing is rolled back after the first item";
            self.sink.add_help(&codes::SECOND_IRREVERSIBLE, span, message, help);
        }
        self.safety_facts.irreversible_spans.push(span.clone());
    }

    /// Rejects an approval request inside a parallel loop.
    fn check_approval_placement(&mut self, span: &Range<usize>, enclosing: EnclosingLoops) {
        if enclosing.parallel {
            let message = "a parallel loop cannot request approval";
            let help = "request approval before the loop, or use `mode: serial`";
            self.sink.add_help(&codes::NOT_IN_PARALLEL, span, message, help);
        }
    }
}

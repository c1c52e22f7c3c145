//! Parses a playbook's `verify`.

use std::time::Duration;

use super::{
    compile_condition,
    control::ExpectKeys,
    scope::VariableScope,
    steps::{action_call, parse_retry},
    until::reject_probe_variables,
};
use crate::rules::{
    action::Catalogue,
    codes,
    expr::{Expr, Template, Type},
    keys::{Keys as _, keys},
    playbook::{
        arguments::read_query,
        model::{OnError, Retry, Step, StepKind, Until},
        reads::{ExpressionMut, expressions_mut},
    },
    yaml::{Key, Node, YamlValue, read::DiagnosticSink},
};

/// The default attempts of a query, and the delay between them. They cover five minutes, because a repair shows in
/// Prometheus only after the next scrape and rule evaluation.
const QUERY_ATTEMPTS: u32 = 31;
const QUERY_DELAY: Duration = Duration::from_secs(10);

/// The variable that holds the result of `verify.query`.
const QUERY_VARIABLE: &str = "query";

keys! {
    pub(super) struct VerifyKeys<'n> {
        check: ExpectKeys<'n> = flatten();
        /// A PromQL query that is repeated until `that` holds. `that` and `message` read its result as `query`, which
        /// has the fields of the output of `prometheus.query`.
        query: Option<(&'n Key, &'n Node)> = optional(TEMPLATE).with_key();
        /// How often to run `query`. By default, every 10s for 5m.
        retry: Option<(&'n Key, &'n Node)> = optional(part("retry")).with_key();
    }
}

/// Reads `verify`: a condition, or a map with the condition and a message. With `query`, the condition becomes the
/// `until` of a step that is appended to `steps`, and what is left to verify is that this step has succeeded.
pub(super) fn read_verify(
    node: &Node,
    catalogue: &Catalogue,
    mut scope: VariableScope,
    steps: &mut Vec<Step>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Expr, Option<Template>)> {
    let query_step_index = steps.len();
    let (mut that, mut message) =
        read_before_substitution(node, catalogue, &mut scope, steps, sink)?;
    let templates = message.iter_mut().map(ExpressionMut::Template);
    scope.substitute(templates.chain([ExpressionMut::Expr(&mut that)]), &node.span, sink);
    if let Some(query) = steps.get_mut(query_step_index) {
        scope.substitute(expressions_mut(query), &node.span, sink);
        reject_probe_variables(query, Some(node), sink);
    }
    Some((that, message))
}

fn read_before_substitution(
    node: &Node,
    catalogue: &Catalogue,
    scope: &mut VariableScope,
    steps: &mut Vec<Step>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Expr, Option<Template>)> {
    if !matches!(node.kind, YamlValue::Map(_)) {
        return Some((compile_condition(node, &scope.schema(), sink)?, None));
    }
    let VerifyKeys { check, query, retry } = VerifyKeys::read(node, sink)?;
    let Some((query_key, query)) = query else {
        if let Some((key, _)) = retry {
            sink.add(
                &codes::NOT_HERE,
                &key.span,
                "`retry` applies only to a `verify` with `query`",
            );
        }
        let (that, message) = check.compile(scope, sink)?;
        return Some((that, Some(message)));
    };
    let (spec, argument) =
        catalogue.values().find_map(|spec| Some((spec, spec.promql_argument?)))?;
    let query = read_query(query, &scope.schema(), sink);
    let retry = retry.map_or_else(
        || Retry { attempts: QUERY_ATTEMPTS, delay: QUERY_DELAY, ..Retry::default() },
        |(_, retry)| parse_retry(retry, sink),
    );
    let name = verify_step_name(steps);
    scope.declare_step_output(&name, Type::record([("output", spec.output.clone())]));
    scope.declare_variable(QUERY_VARIABLE, &query_key.span, spec.output.clone(), sink);
    let (that, message) = check.compile(scope, sink)?;
    let until = Until { that, message: Some(message) };
    let has_succeeded = Expr::compile_bool(&format!("has(steps.{name}.output)"), &scope.schema());
    steps.push(Step {
        name,
        kind: StepKind::Action(action_call(spec, [(argument.to_owned(), query?)].into())),
        when: None,
        timeout: spec.timeout,
        retry,
        until: Some(Box::new(until)),
        register: Some(QUERY_VARIABLE.to_owned()),
        undo: Vec::new(),
        finally: Vec::new(),
        irreversible: false,
        on_error: OnError::Fail,
        title: Some("Check the result".into()),
        phase: None,
        is_hook: false,
    });
    Some((has_succeeded.expect("the step is declared"), None))
}

/// A name for a step that stands for `verify`, which none of `steps` has.
pub(super) fn verify_step_name(steps: &[Step]) -> String {
    let mut name = "verify".to_owned();
    while steps.iter().any(|step| step.name == name) {
        name.push('_');
    }
    name
}

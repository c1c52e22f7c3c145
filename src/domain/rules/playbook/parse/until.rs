//! Parses `until`, which repeats an action until its output satisfies a condition.

use super::{compile_condition, control::ExpectKeys, scope::VariableScope};
use crate::rules::{
    action::ChangeScope,
    codes,
    expr::Template,
    keys::Keys as _,
    playbook::model::{ActionCall, Step, Until},
    vocabulary::PROBE_VARIABLES,
    yaml::{Key, Node, YamlValue, read::DiagnosticSink},
};

/// Reads a step's `until`: a condition, or a map with the condition and a message. `scope` includes the step's own
/// output. `call` is `None` if the action's arguments are invalid.
pub(super) fn parse_until(
    (key, node): (&Key, &Node),
    call: Option<&ActionCall>,
    has_retry: bool,
    scope: &VariableScope,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Box<Until>> {
    // An attempt that succeeded has had its effect, so a repetition would have it again, and `undo` runs only once.
    if let Some(call) = call.filter(|call| call.traits.changes != ChangeScope::Nothing) {
        let message = format!("`until` would repeat the change that {} makes", call.action);
        let help = "make the change in one step, and poll in another that changes nothing";
        sink.add_help(&codes::NOT_HERE, &key.span, message, help);
    } else if !has_retry {
        let message = "`until` needs `retry`, which limits the attempts";
        sink.add_help(
            &codes::MISSING_KEY,
            &key.span,
            message,
            "add `retry: {attempts: 30, delay: 2s}`",
        );
    }
    let until = if matches!(node.kind, YamlValue::Map(_)) {
        let (that, message) = ExpectKeys::read(node, sink)?.compile(scope, sink)?;
        Until { that, message: Some(message) }
    } else {
        Until { that: compile_condition(node, &scope.schema(), sink)?, message: None }
    };
    Some(Box::new(until))
}

/// Reports an `until` that reads a probe result. It is evaluated as soon as an output arrives, without a probe.
pub(super) fn reject_probe_variables(
    step: &Step,
    node: Option<&Node>,
    sink: &mut DiagnosticSink<'_>,
) {
    let Some((until, node)) = step.until.as_deref().zip(node) else { return };
    let mut all = until.message.iter().flat_map(Template::expressions).chain([&until.that]);
    if all.any(|expr| PROBE_VARIABLES.iter().any(|name| expr.reads_variable(name))) {
        let message =
            "a condition on a repeated action cannot read `etcd`, `hosts`, `api` or `nodes`";
        sink.add_help(&codes::BAD_EXPRESSION, &node.span, message, "use a `wait` step for those");
    }
}

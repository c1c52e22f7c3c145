//! Reads `watch`, which lets probes open a response's incidents.

use crate::rules::{
    codes,
    form::ValueSchema,
    response::Response,
    yaml::{
        Node,
        read::{DiagnosticSink, boolean, read_keyword},
    },
};

const AUTO: &str = "auto";

/// The schema of the value.
pub(in crate::rules) fn schema() -> ValueSchema {
    ValueSchema::Either(vec![ValueSchema::Bool, ValueSchema::one_of_strings(&[AUTO])])
}

/// Applies the `watch` of a response or of an override.
pub(in crate::rules) fn apply(node: &Node, response: &mut Response, sink: &mut DiagnosticSink<'_>) {
    if node.as_str().is_some_and(|word| !["true", "false"].contains(&word)) {
        let is_auto = read_keyword(node, &[AUTO], sink).is_some();
        (response.is_always_probe_triggered, response.follows_triggers) = (false, is_auto);
    } else if let Some(is_on) = boolean(node, sink) {
        response.is_always_probe_triggered = is_on;
        response.follows_triggers &= is_on;
    }
    let needs_alert = response.about.uses_custom_evidence() || !response.queries.is_empty();
    if needs_alert && (response.is_always_probe_triggered || response.follows_triggers) {
        let message = "`watch` cannot be used with `queries`, `about: host` or `about: custom`";
        let help = "remove it, and route an alert to quorate";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, message, help);
    }
}

//! Reads `kubernetes.conditions`: the remedy for each node condition.

use quorate_domain::{
    node::conditions::{ConditionTable, DEFAULT_REMEDIES, Remedy, is_problem_when_true_by_default},
    rules::{
        codes,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{Either, Form, one_of},
            keys,
        },
        yaml::{
            Node, ScalarValue, YamlValue,
            read::{DiagnosticSink, MapReader, read_keyword},
        },
    },
};

/// The statuses that can be a problem. `Unknown` never is.
const STATUSES: &[&str] = &["True", "False"];

fn remedy() -> impl for<'n> Form<'n, Value = Remedy> {
    one_of(Remedy::ALL, Remedy::label)
}

keys! {
    struct ConditionKeys {
        /// The status that is a problem. Defaults to `False` for the conditions of EKS's node monitoring agent,
        /// otherwise to `True`.
        status: Option<bool> = optional(parsed(Either(STATUSES, BOOL), read_status));
        /// What to do about the problem. `reboot` and `replace` drain the node first.
        remedy: Option<Remedy> = required(remedy());
    }
}

pub(super) fn schema() -> ValueSchema {
    ValueSchema::map(Either(remedy(), ConditionKeys::schema).schema())
}

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<ConditionTable> {
    let (mut table, mut fields) = (ConditionTable::default(), MapReader::of(node, sink)?);
    for (key, value) in fields.take_remaining() {
        if key.name == "Ready" {
            let message = "`Ready` cannot have a remedy here";
            let help = "remove it; the response `node-not-ready` repairs a node that is not ready";
            sink.add_help(&codes::BAD_NAME, &key.span, message, help);
        } else if let Some(known) = misspelt_default(&key.name) {
            let (message, help) =
                ("condition types are case-sensitive", format!("did you mean `{known}`?"));
            sink.add_help(&codes::BAD_NAME, &key.span, message, help);
        } else if let Some(entry) =
            read_entry(value, is_problem_when_true_by_default(&key.name), sink)
        {
            table.0.insert(key.name.clone(), entry);
        }
    }
    Some(table)
}

/// The default condition that differs from `name` only in case. Its remedy would silently stay in force.
fn misspelt_default(name: &str) -> Option<&'static str> {
    let mut known = DEFAULT_REMEDIES.iter().map(|(known, _)| *known);
    known.find(|known| *known != name && known.eq_ignore_ascii_case(name))
}

/// Reads `remedy()` or `{status: STATUS, remedy: remedy()}`.
fn read_entry(
    node: &Node,
    default_status: bool,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(bool, Remedy)> {
    if !matches!(node.kind, YamlValue::Map(_)) {
        return Some((default_status, remedy().read(node, sink)?));
    }
    let keys = ConditionKeys::read(node, sink)?;
    node.get("status").map_or(Some(default_status), |_| keys.status).zip(keys.remedy)
}

/// Reads a status. Without quotes, YAML makes it a boolean.
fn read_status(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<bool> {
    if let YamlValue::Scalar(ScalarValue::Bool(status), _) = node.kind {
        return Some(status);
    }
    Some(read_keyword(node, STATUSES, sink)? == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_table(text: &str) -> (Vec<(bool, Remedy)>, Vec<&'static str>) {
        let mut sink = DiagnosticSink::new("clusters.yaml", text);
        let root = crate::config::files::parse_single_document(&mut sink, "a test").unwrap();
        let table = read(&root, &mut sink).unwrap();
        (table.0.into_values().collect(), sink.finish().iter().map(|one| one.id).collect())
    }

    #[test]
    fn bad_status_defaults_to_true() {
        let (entries, found) = read_table(
            "{A: replace, B: {remedy: ignore}, C: {status: 'False', remedy: reboot}, \
             D: {status: False, remedy: diagnose}}",
        );
        assert_eq!(found, [""; 0]);
        let expected = [
            (true, Remedy::Replace),
            (true, Remedy::Ignore),
            (false, Remedy::Reboot),
            (false, Remedy::Diagnose),
        ];
        assert_eq!(entries, expected);
    }

    #[test]
    fn known_condition_keeps_its_bad_status() {
        assert_eq!(read_table("{KernelReady: reboot}").0, [(false, Remedy::Reboot)]);
    }

    #[test]
    fn invalid_conditions_are_rejected() {
        for (text, code) in [
            ("{Ready: {status: 'False', remedy: reboot}}", "Q105"),
            ("{KernelDeadLock: ignore}", "Q105"),
            ("{A: restart}", "Q104"),
            ("{A: {status: Unknown, remedy: reboot}}", "Q104"),
            ("{A: {status: 'False'}}", "Q102"),
        ] {
            assert_eq!(read_table(text), (Vec::new(), vec![code]), "{text}");
        }
    }
}

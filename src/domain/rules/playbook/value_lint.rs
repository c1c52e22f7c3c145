//! Warns about each `${…}` in a command or HTTP request that is not escaped, or that would fail the step at run time if
//! its value could not be escaped safely. Also warns about Prometheus templates that were meant to be a `${…}`.

use super::{escaping, params::ParamType, phases::list_items};
use crate::rules::{
    codes,
    expr::{
        Syntax,
        reply::reads_reply,
        template::{param_name, variable_parts},
    },
    yaml::{Node, YamlValue, locate, read::DiagnosticSink},
};

/// Values that are hard to escape. To find out whether escaping can fail at some position in a template, it is enough
/// to try these.
const UNSAFE_SAMPLE_VALUES: [&str; 2] = ["-a b", ".."];

/// Expressions whose values are names or IDs, and so need no warning.
const IDENTIFIER_EXPRESSIONS: [&str; 3] = ["run.id", "cluster.name", "chosen.member"];

/// The keys that may hold a Prometheus template for another system, and those that hold further steps.
const KEYS_WITHOUT_TEMPLATE_CHECK: [&str; 6] =
    ["patch", "body", "json", "undo", "finally", "foreach"];

/// Checks the spec of a playbook or hook.
pub fn check(spec: &Node, sink: &mut DiagnosticSink<'_>) {
    ValueLinter { params: spec.get("params"), sink }.check_steps(spec.get("steps"));
}

struct ValueLinter<'l, 't> {
    params: Option<&'l Node>,
    sink: &'l mut DiagnosticSink<'t>,
}

impl ValueLinter<'_, '_> {
    /// Checks a list of steps, or of `undo` or `finally` entries.
    fn check_steps(&mut self, list: Option<&Node>) {
        for step in list_items(list) {
            self.check_steps(step.get("undo"));
            self.check_steps(step.get("finally"));
            self.check_steps(step.get("foreach").and_then(|foreach| foreach.get("do")));
            self.check_alert_templates(step);
            if let YamlValue::Map(pairs) = &step.kind {
                for (_, args) in pairs {
                    self.check_args(args);
                }
            }
        }
    }

    fn check_args(&mut self, args: &Node) {
        let words = list_items(args.get("argv"));
        let sources: Vec<_> = words.iter().map(|word| word.as_str().unwrap_or_default()).collect();
        for (word, syntax) in
            words.iter().zip(escaping::argv_escape_syntaxes(&sources, Syntax::Url))
        {
            if syntax.is_some() {
                self.check_string(word, syntax);
            }
        }
        if let Some(url) = args.get("url") {
            self.check_base_url(url);
            self.check_string(url, Some(Syntax::Url));
        }
        if let Some(body) = args.get("body") {
            self.check_string(body, None);
        }
    }

    /// Warns about each `{{ $labels.NAME }}` in the strings under `node`.
    fn check_alert_templates(&mut self, node: &Node) {
        match &node.kind {
            YamlValue::Seq(items) => {
                for item in items {
                    self.check_alert_templates(item);
                }
            }
            YamlValue::Map(pairs) => {
                for (key, value) in pairs {
                    if !KEYS_WITHOUT_TEMPLATE_CHECK.contains(&key.name.as_str()) {
                        self.check_alert_templates(value);
                    }
                }
            }
            YamlValue::Scalar(..) => {
                let source = node.as_str().unwrap_or_default();
                for (start, _) in source.match_indices("{{") {
                    let Some((inner, _)) = source[start + 2..].split_once("}}") else { break };
                    let Some(rest) = inner.trim().strip_prefix("$labels.") else { continue };
                    let label = rest.split([' ', '|']).next().unwrap_or_default();
                    let span = locate(self.sink.text(), node, &(start..start + inner.len() + 4));
                    let message =
                        "this Prometheus template is not expanded, and is used as written";
                    let help = format!("write `${{alert.labels.{label}}}`");
                    self.sink.add_help(&codes::ALERT_TEMPLATE, &span, message, help);
                }
            }
        }
    }

    /// Warns if the URL starts with a value from a reply.
    fn check_base_url(&mut self, node: &Node) {
        let source = node.as_str().unwrap_or_default();
        for (before, span) in variable_parts(source) {
            if before.is_empty() && reads_reply(&source[span.clone()]) {
                let message = "the step will fail, because a reply cannot choose the server";
                let help = "write the scheme and host here, and take only an ID from the reply";
                let span = locate(self.sink.text(), node, &span);
                self.sink.add_help(&codes::UNSAFE_VALUE, &span, message, help);
            }
        }
    }

    /// Warns about each `${…}` in the string `node` that is not escaped, or whose escaping could fail at run time.
    /// `syntax` is how the values are escaped, and `None` means not at all.
    fn check_string(&mut self, node: &Node, syntax: Option<Syntax>) {
        let source = node.as_str().unwrap_or_default();
        for (before, span) in variable_parts(source) {
            let expression = source[span.clone()].trim();
            let param = param_name(expression).and_then(|name| self.params?.get(name));
            let ty = param.and_then(|param| ParamType::parse(param.get("type")?.as_str()?));
            let is_text = ty.is_none_or(|ty| ty == ParamType::String);
            let is_unrestricted = param.is_some_and(|param| param.get("pattern").is_none());
            let is_unescaped_or_may_fail = syntax.is_none_or(|syntax| {
                UNSAFE_SAMPLE_VALUES.iter().any(|value| syntax.escape(&before, value).is_err())
            });
            if !is_text || !is_unescaped_or_may_fail || IDENTIFIER_EXPRESSIONS.contains(&expression)
            {
                continue;
            }
            let (message, help) = match syntax {
                Some(Syntax::Shell) => (
                    "this value is part of a script, so the step fails if it is empty, starts with `-` or has special characters",
                    "pass it as an argument, as in [/bin/sh, -c, 'echo \"$1\"', --, \"${params.unit}\"]",
                ),
                Some(Syntax::Argument) if is_unrestricted => (
                    "the step fails if this value starts with `-`, because the program could read it as an option",
                    "put `--` before it, write `--name=${…}`, or give the parameter a `pattern`",
                ),
                Some(Syntax::Url) if is_unrestricted => (
                    "the step fails if this value would change the host or the path of the URL, as `..` does",
                    "give the parameter a `pattern`, so that such a value is refused before the run starts",
                ),
                None if is_unrestricted && source.trim() != format!("${{{expression}}}") => (
                    "values in `body` are not escaped, so this one can change the structure of the request",
                    "use `json` or `query`, or give the parameter a `pattern`",
                ),
                None if expression.contains("alert.")
                    && source.trim() != format!("${{{expression}}}") =>
                {
                    (
                        "values in `body` are not escaped, so this one can change the structure of the request",
                        "use `json` or `query`",
                    )
                }
                Some(_) | None => continue,
            };
            let span = locate(self.sink.text(), node, &span);
            self.sink.add_help(&codes::UNSAFE_VALUE, &span, message, help);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::yaml::documents;

    #[test]
    fn annotation_in_body_is_reported() {
        let text = "steps: [{request: {body: 'note=${alert.annotations.summary}'}}]\n";
        let mut sink = DiagnosticSink::new("a.yaml", text);
        check(&documents(text).0[0].root, &mut sink);
        let ids: Vec<_> = sink.finish().iter().map(|found| found.id).collect();
        assert_eq!(ids, ["Q231"]);
    }
}

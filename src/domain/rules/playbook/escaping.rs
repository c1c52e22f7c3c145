//! Marks the URLs and commands of a playbook for escaping, so that an interpolated value cannot change their structure.

use std::collections::BTreeMap;

use super::{
    model::{Arg, Step, StepKind},
    params::Param,
    reply_values::ReplyValues,
};
use crate::rules::expr::{Syntax, Type, Value, escape::is_url, template::param_name};

#[rustfmt::skip]
const SHELLS: [&str; 13] =
    ["sh", "ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "tcsh", "zsh", "flock", "runuser", "su"];

/// How the values of one playbook are escaped.
pub(crate) struct EscapingPolicy {
    /// The syntax of its URLs.
    url: Syntax,
    /// The parameters whose values are literals in the rule files, and so are as trustworthy as the playbook itself.
    literal_params: BTreeMap<String, Value>,
}

impl EscapingPolicy {
    /// Creates the policy. `has_labels` is true if interpolated values may come from the labels of a user's own alert.
    /// A label is not meant to hold a path, so each value in a URL is then confined to one path segment.
    pub(crate) fn new(has_labels: bool, literal_params: BTreeMap<String, Value>) -> Self {
        Self { url: if has_labels { Syntax::Url } else { Syntax::Argument }, literal_params }
    }

    /// Marks the arguments of every step for escaping, including those in loops, called playbooks, `undo` and
    /// `finally`.
    pub(crate) fn mark_steps(&self, steps: &mut [Step]) {
        self.mark_scope(steps);
        ReplyValues::default().mark_steps(steps);
    }

    fn mark_scope(&self, steps: &mut [Step]) {
        for step in steps {
            for entry in step.undo.iter_mut().chain(&mut step.finally) {
                self.mark_args(&mut entry.call.args);
            }
            if let StepKind::Action(call) = &mut step.kind {
                self.mark_args(&mut call.args);
            } else if let StepKind::Foreach { steps, .. } = &mut step.kind {
                self.mark_scope(steps);
            } else if let StepKind::Call { with, params, steps, .. } = &mut step.kind {
                self.for_callee(params, with).mark_scope(steps);
                self.mark_args(with);
            }
        }
    }

    fn for_callee(&self, params: &[Param], with: &BTreeMap<String, Arg>) -> Self {
        let forwarded_literal = |arg: &Arg| {
            let expression = template_source(arg).strip_prefix("${")?.strip_suffix('}')?;
            self.literal_params.get(param_name(expression)?).cloned()
        };
        let literal_params = params.iter().filter_map(|param| {
            let value = match with.get(&param.name) {
                Some(arg) => param
                    .coerce_and_validate(literal_value(arg).or_else(|| forwarded_literal(arg))?)
                    .ok()?,
                None => param.default.clone()?,
            };
            Some((param.name.clone(), value))
        });
        Self { url: self.url, literal_params: literal_params.collect() }
    }

    /// Marks for escaping the arguments of an action, or the parameters given to a playbook.
    pub(crate) fn mark_args(&self, args: &mut BTreeMap<String, Arg>) {
        for (name, arg) in args {
            if let ("argv", Arg::List(words)) = (name.as_str(), &mut *arg) {
                let syntaxes = argv_escape_syntaxes(
                    &words.iter().map(template_source).collect::<Vec<_>>(),
                    self.url,
                );
                for (word, syntax) in words.iter_mut().zip(syntaxes) {
                    if let Some(syntax) = syntax {
                        self.mark_arg(word, syntax);
                    }
                }
            } else if name == "url" || is_url(template_source(arg)) {
                self.mark_arg(arg, self.url);
            }
        }
    }

    fn mark_arg(&self, arg: &mut Arg, syntax: Syntax) {
        if let Arg::Template(template) = arg
            && !template.is_literal()
            && matches!(template.ty(), Type::Str | Type::Word(_) | Type::Any)
        {
            let template = if syntax.trusts_literals() {
                template.with_params(&self.literal_params)
            } else {
                template.clone()
            };
            *arg = Arg::Escaped(syntax, template);
        }
    }
}

/// The value of an argument that has no `${…}`.
pub(crate) fn literal_value(arg: &Arg) -> Option<Value> {
    if let Arg::Literal(value) = arg {
        return Some(value.clone());
    }
    arg.literal_text().filter(|text| !text.contains("${")).map(Value::str)
}

fn template_source(arg: &Arg) -> &str {
    if let Arg::Template(template) = arg { template.source() } else { "" }
}

/// For each word of a command, how the values interpolated into it must be escaped, or `None` if they need no escaping.
/// `url` is the escaping for words that are URLs.
pub(super) fn argv_escape_syntaxes(words: &[&str], url: Syntax) -> Vec<Option<Syntax>> {
    let (mut has_shell, mut script_flag, mut is_script_next) = (false, None, false);
    let (mut is_after_ssh, mut accepts_options) = (false, true);
    let mut syntaxes = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let is_literal = !word.contains("${");
        // The value of a shell's `-o` option is not the script, as with `pipefail` in `bash -ceo pipefail SCRIPT`.
        let is_shell_option = has_shell && has_flag(words[index.saturating_sub(1)], 'o');
        syntaxes.push(if is_literal && (word.starts_with('-') || is_shell_option) {
            accepts_options &= *word != "--";
            is_script_next |= (has_shell && (has_flag(word, 'c') || *word == "--command"))
                || script_flag.is_some_and(|flag| has_flag(word, flag) && word.ends_with(flag));
            None
        } else if is_script_next || is_after_ssh || (has_shell && word.starts_with("--command=")) {
            (has_shell, script_flag, is_script_next) = (false, None, false);
            Some(Syntax::Shell)
        } else if is_literal {
            let name = word.rsplit('/').next().unwrap_or_default();
            has_shell |= SHELLS.contains(&name);
            script_flag = interpreter_script_flag(name).or(script_flag);
            // The remote shell parses all words of the command.
            is_after_ssh |= name == "ssh";
            None
        } else if is_url(word) {
            Some(url)
        } else {
            accepts_options.then_some(Syntax::Argument)
        });
    }
    syntaxes
}

/// Whether a word is a group of short options that includes this one.
fn has_flag(word: &str, flag: char) -> bool {
    word.starts_with('-') && !word.starts_with("--") && word.contains(flag)
}

/// The option with which an interpreter other than a shell takes a script.
fn interpreter_script_flag(program: &str) -> Option<char> {
    match program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') {
        "python" => Some('c'),
        "perl" | "ruby" | "node" => Some('e'),
        _ => None,
    }
}

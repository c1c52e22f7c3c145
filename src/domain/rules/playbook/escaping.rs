//! Marks the URLs and commands of a playbook for escaping, because its parameters come from alert labels.
//!
//! Only the playbooks of `host` and `custom` responses are marked. Others may rely on literal interpolation.

use std::collections::BTreeMap;

use super::model::{Arg, Step, StepKind};
use crate::rules::expr::Syntax;

const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

/// Marks every step, including loops, called playbooks, `undo` and `finally`.
pub(crate) fn mark_steps(steps: &mut [Step]) {
    for step in steps {
        for entry in step.undo.iter_mut().chain(&mut step.finally) {
            mark_args(&mut entry.call.args);
        }
        if let StepKind::Action(call) = &mut step.kind {
            mark_args(&mut call.args);
        } else if let StepKind::Foreach { steps, .. } = &mut step.kind {
            mark_steps(steps);
        } else if let StepKind::Call { with, steps, .. } = &mut step.kind {
            mark_args(with);
            mark_steps(steps);
        }
    }
}

/// Marks the arguments of an action, or the parameters given to a playbook.
pub(crate) fn mark_args(args: &mut BTreeMap<String, Arg>) {
    for (name, arg) in args {
        if let ("argv", Arg::List(words)) = (name.as_str(), &mut *arg) {
            mark_command(words);
        } else if name == "url" || is_url(arg) {
            mark(arg, Syntax::Url);
        }
    }
}

fn mark_command(words: &mut [Arg]) {
    let (mut is_shell, mut is_script_next, mut has_options) = (false, false, true);
    for word in words {
        match word.written() {
            Some("--") => has_options = false,
            Some(flag) if flag.starts_with('-') => {
                is_script_next |= is_shell && !flag.starts_with("--") && flag.contains('c');
            }
            Some(_) | None if is_script_next => {
                (is_shell, is_script_next) = (false, false);
                mark(word, Syntax::Shell);
            }
            Some(path) => {
                is_shell |= path.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
            }
            None if is_url(word) => mark(word, Syntax::Url),
            None if has_options => mark(word, Syntax::Argument),
            None => {}
        }
    }
}

fn is_url(arg: &Arg) -> bool {
    let Arg::Template(template) = arg else { return false };
    ["http://", "https://"].iter().any(|scheme| template.source().starts_with(scheme))
}

fn mark(arg: &mut Arg, syntax: Syntax) {
    if let Arg::Template(template) = arg
        && !template.is_literal()
    {
        *arg = Arg::Escaped(syntax, template.clone());
    }
}

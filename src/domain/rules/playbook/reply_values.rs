//! Tightens the escaping of arguments that contain a value from a JSON reply.
//!
//! A parameter may be meant to hold a base URL, a path or a piece of a request body. A reply comes from another system,
//! so its values never may. They are followed through loop variables and the parameters of called playbooks.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    arguments::element_type,
    model::{ActionCall, Arg, Step, StepKind},
    traits::StoredArgType,
};
use crate::rules::expr::{
    Syntax, Template,
    reply::{dotted_names, reads_reply},
    template::variable_parts,
};

/// The variables of one scope that hold values from a reply: the JSON output of an HTTP request or a command.
#[derive(Clone, Default)]
pub(super) struct ReplyValues {
    loop_items: BTreeSet<String>,
    params: BTreeSet<String>,
}

impl ReplyValues {
    /// Marks the arguments of every step. `EscapingPolicy` must already have marked them.
    pub(super) fn mark_steps(&self, steps: &mut [Step]) {
        for step in steps {
            for entry in step.undo.iter_mut().chain(&mut step.finally) {
                self.mark_action(&mut entry.call);
            }
            if let StepKind::Action(call) = &mut step.kind {
                self.mark_action(call);
            } else if let StepKind::Foreach { items, item, steps, .. } = &mut step.kind {
                let mut inner = self.clone();
                inner
                    .loop_items
                    .extend(self.is_used_in_expression(items.source()).then(|| item.clone()));
                inner.mark_steps(steps);
            } else if let StepKind::Call { with, steps, .. } = &mut step.kind {
                self.mark_params(with).mark_steps(steps);
            }
        }
    }

    fn mark_action(&self, call: &mut ActionCall) {
        for (name, arg) in &mut call.args {
            if let Some(declared) = call.traits.declared_args.get(name.as_str()) {
                self.mark_arg(name, &declared.ty, arg);
            }
        }
    }

    /// Marks the parameters of a call, and returns the scope of the called playbook. A URL is escaped here, so the
    /// called playbook can use it as a whole.
    fn mark_params(&self, with: &mut BTreeMap<String, Arg>) -> Self {
        let mut callee = Self::default();
        for (name, arg) in with {
            self.mark_arg(name, &StoredArgType::Any, arg);
            if matches!(&*arg, Arg::Template(template) if self.is_used_in_template(template)) {
                callee.params.insert(name.clone());
            }
        }
        callee
    }

    fn mark_arg(&self, name: &str, arg_type: &StoredArgType, arg: &mut Arg) {
        let (current_syntax, template) = match &mut *arg {
            Arg::Literal(_) => return,
            Arg::List(items) => return self.mark_elements(arg_type, items.iter_mut()),
            Arg::Map(fields) => return self.mark_elements(arg_type, fields.values_mut()),
            Arg::Template(template) => (None, template.clone()),
            Arg::Escaped(syntax, template) => (Some(*syntax), template.clone()),
        };
        if self.is_used_in_template(&template)
            && let Some(syntax) = self.stricter_syntax(name, arg_type, current_syntax, &template)
        {
            *arg = Arg::Escaped(syntax, template);
        }
    }

    fn mark_elements<'a>(&self, arg_type: &StoredArgType, args: impl Iterator<Item = &'a mut Arg>) {
        for arg in args {
            self.mark_arg("", element_type(arg_type), arg);
        }
    }

    /// The syntax that replaces `marked` for a template with a value from a reply, if any.
    fn stricter_syntax(
        &self,
        name: &str,
        arg_type: &StoredArgType,
        current_syntax: Option<Syntax>,
        template: &Template,
    ) -> Option<Syntax> {
        let source = template.source();
        let is_single_expression =
            template.expressions().any(|expr| expr.source().len() + "${}".len() == source.len());
        if name == "url" {
            let starts_with_reply_value =
                variable_parts(source).into_iter().any(|(before, span)| {
                    before.is_empty() && self.is_used_in_expression(&source[span])
                });
            Some(if starts_with_reply_value { Syntax::ReplyBaseUrl } else { Syntax::Url })
        } else if current_syntax.is_some() {
            (current_syntax == Some(Syntax::Argument)).then_some(Syntax::ReplyArgument)
        } else if *arg_type != StoredArgType::Text {
            None
        } else if name == "body" && !is_single_expression {
            Some(Syntax::ReplyBody)
        } else {
            Some(Syntax::Text)
        }
    }

    fn is_used_in_template(&self, template: &Template) -> bool {
        template.expressions().any(|expr| self.is_used_in_expression(expr.source()))
    }

    fn is_used_in_expression(&self, expression: &str) -> bool {
        reads_reply(expression)
            || dotted_names(expression).iter().any(|names| match names.as_slice() {
                ["params", name, ..] => self.params.contains(*name),
                [root, ..] => self.loop_items.contains(*root),
                [] => false,
            })
    }
}

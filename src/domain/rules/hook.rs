//! Hooks: a user's steps, added to a playbook before or after one of its phases.

use std::ops::Range;

use super::{
    codes,
    document::DocumentHeader,
    form::FileSchema,
    keys::{Keys as _, keys},
    playbook::{
        parse::grammar::{step_list_schema, step_schema_parts},
        phases::{self, list_items},
    },
    yaml::{
        Node,
        read::{DiagnosticSink, NamingConvention, suggest, text},
    },
};
use crate::rules::action::Catalogue;

keys! {
    struct HookKeys<'n> {
        /// The playbook to extend. By default, every playbook that uses the phase.
        playbook: Option<&'n Node> = optional(Unread(KEBAB_NAME));
        /// The phase that the steps precede. With `playbook`, it can also be a top-level step.
        before: Option<&'n Node> = alternative(Unread(TEXT));
        /// The phase or top-level step that the steps follow.
        after: Option<&'n Node> = alternative(Unread(TEXT));
        /// The steps to add, written as in a playbook. They can read the outputs of earlier steps.
        steps: Option<&'n Node> = required(step_list_schema);
    }
}

/// Where a hook's steps go, relative to its anchor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HookPosition {
    Before,
    After,
}

/// A hook. Its steps are parsed once for each playbook that it applies to, because the variables that they can use
/// depend on the steps that precede them there.
#[derive(Debug)]
pub(crate) struct Hook<'d> {
    pub(crate) name: String,
    pub(crate) position: HookPosition,
    pub(crate) steps: &'d Node,
    /// The source text of the hook's document.
    pub(crate) source: &'d str,
    /// Collects the problems in the hook's steps.
    pub(crate) sink: DiagnosticSink<'d>,
    /// The index of the hook's file.
    pub(super) file: usize,
    playbook: Option<(&'d str, Range<usize>)>,
    /// The name and span of the phase or step that the hook attaches to.
    anchor: (&'d str, Range<usize>),
}

impl<'d> Hook<'d> {
    pub(super) fn parse(
        header: &DocumentHeader<'d>,
        source: &'d str,
        file: usize,
        sink: &mut DiagnosticSink<'d>,
    ) -> Option<Self> {
        let HookKeys { playbook, before, after, steps } = HookKeys::read(header.spec, sink)?;
        let (position, anchor) = match (before, after) {
            (Some(anchor), None) => (HookPosition::Before, anchor),
            (None, Some(anchor)) => (HookPosition::After, anchor),
            (Some(_), Some(_)) | (None, None) => {
                let message = "a hook needs exactly one of `before` and `after`";
                let help = "name one phase, such as `before: fence-others`";
                sink.add_help(&codes::MISSING_KEY, &header.name_span, message, help);
                return None;
            }
        };
        let playbook = match playbook {
            Some(node) => Some((NamingConvention::Kebab.read(node, sink)?, node.span.clone())),
            None => None,
        };
        Some(Self {
            name: header.name.clone(),
            position,
            steps: steps?,
            source,
            sink: DiagnosticSink::new(sink.file(), sink.text()),
            file,
            playbook,
            anchor: (text(anchor, sink)?, anchor.span.clone()),
        })
    }

    /// Whether the hook attaches to this top-level item of a playbook. A hook that names no playbook attaches only to
    /// phases, not to plain steps.
    pub(crate) fn attaches_to(&self, playbook: &str, item: &Node) -> bool {
        let anchor = match &self.playbook {
            Some((name, _)) if *name == playbook => anchor_name(item),
            Some(_) => None,
            None => item.get("use").and_then(Node::as_str),
        };
        let (wanted_anchor, _) = self.anchor;
        anchor == Some(wanted_anchor)
    }

    /// Whether the hook attaches to any item of this playbook.
    pub(super) fn applies_to(&self, playbook: &DocumentHeader<'_>) -> bool {
        list_items(playbook.spec.get("steps"))
            .iter()
            .any(|item| self.attaches_to(&playbook.name, item))
    }

    /// Reports a hook that attaches to none of the playbooks, because it would silently do nothing.
    pub(super) fn check_anchor(&mut self, playbooks: &[&DocumentHeader<'_>]) {
        if playbooks.iter().any(|playbook| self.applies_to(playbook)) {
            return;
        }
        let (anchor, span) = &self.anchor;
        let Some((name, name_span)) = &self.playbook else {
            let names: Vec<_> = phases::all().iter().map(|phase| phase.name).collect();
            let (message, help) = if names.contains(anchor) {
                let help = "add `builtin` to `rules`, or restore the playbook's `use` line";
                (format!("no loaded playbook uses the phase `{anchor}`"), Some(help.to_owned()))
            } else {
                (format!("there is no phase `{anchor}`"), suggest(anchor, &names))
            };
            return self.sink.push(&codes::UNKNOWN_PHASE, span, message, help);
        };
        if let Some(playbook) = playbooks.iter().find(|playbook| playbook.name == *name) {
            let names: Vec<_> =
                list_items(playbook.spec.get("steps")).iter().filter_map(anchor_name).collect();
            let message = format!("{name} has no phase or step `{anchor}`");
            self.sink.push(&codes::UNKNOWN_PHASE, span, message, suggest(anchor, &names));
        } else {
            let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
            let message = format!("there is no playbook `{name}`");
            self.sink.push(&codes::UNKNOWN_PLAYBOOK, name_span, message, suggest(name, &names));
        }
    }
}

fn anchor_name(item: &Node) -> Option<&str> {
    item.get("use").or(item.get("name"))?.as_str()
}

/// The keys of a hook.
pub fn hook_schema(catalogue: &Catalogue) -> FileSchema {
    FileSchema::for_rule_document("Hook", HookKeys::describe(), step_schema_parts(catalogue))
}

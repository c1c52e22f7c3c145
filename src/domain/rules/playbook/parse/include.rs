//! Reads a playbook's top-level steps, and includes the steps of its phases and hooks.

use std::{collections::BTreeMap, mem::take, ops::Range};

use super::{EnclosingLoops, StepParser, scope::VariableScope};
use crate::rules::{
    codes,
    diagnostic::Severity,
    expr::Type,
    hook::{Hook, HookPosition},
    playbook::{
        model::{Step, StepKind},
        phases::{self, Phase, all_step_nodes, list_items},
    },
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, suggest, text},
    },
};

impl StepParser<'_, '_> {
    /// Reads the `steps` of the playbook `name`.
    pub(super) fn parse_top_level_steps(
        &mut self,
        name: &str,
        list: &Node,
        scope: &mut VariableScope,
        hooks: &mut [Hook<'_>],
    ) -> Vec<Step> {
        let items = self.checked_step_nodes(list);
        let mut steps = Vec::new();
        for (index, item) in items.iter().enumerate() {
            for position in [HookPosition::Before, HookPosition::After] {
                if position == HookPosition::After && item.get("use").is_some() {
                    steps.extend(self.include_phase(item, items.split_at(index), scope));
                } else if position == HookPosition::After {
                    steps.extend(self.parse_step(item, scope, EnclosingLoops::default()));
                }
                let attached = hooks
                    .iter_mut()
                    .filter(|hook| hook.position == position && hook.attaches_to(name, item));
                for hook in attached {
                    steps.extend(self.parse_hook_steps(hook, (name, list), &item.span, scope));
                }
            }
        }
        steps.shrink_to_fit(); // Steps are large, and every plan has a copy.
        steps
    }

    /// Reads `use: NAME`. Problems inside the phase are reported at that line.
    fn include_phase(
        &mut self,
        item: &Node,
        earlier_and_later: (&[Node], &[Node]),
        scope: &mut VariableScope,
    ) -> Vec<Step> {
        let Some((phase, span)) = self.find_phase(item) else {
            self.safety_facts.has_unparsed_step = true;
            return Vec::new();
        };
        let errors_before = self.sink.error_count();
        self.check_phase_order(phase, &span, earlier_and_later);
        let mut phase_step_names = step_names(&phase.steps).map(|(name, _)| name);
        if let Some(name) =
            phase_step_names.find(|name| self.safety_facts.step_spans.contains_key(*name))
        {
            let message = format!("the phase `{}` has a step `{name}` too", phase.name);
            let help = "use each phase once, and give your own steps other names";
            self.sink.add_help(&codes::DUPLICATE_STEP, &span, message, help);
        }
        scope.declare_optional_params(&phase.switches, &Type::Bool);
        scope.declare_optional_params(&phase.options, &Type::Str);
        let mut sink = DiagnosticSink::new(phase.name, &phase.text);
        let steps = self.parse_included_steps(&phase.steps, &mut sink, &span, scope);
        for problem in sink.finish() {
            // Report only the first error, because later ones are probably its consequences.
            let is_consequence =
                self.safety_facts.has_phase_error || self.sink.error_count() > errors_before;
            let code = codes::ALL.iter().find(|code| code.id == problem.id);
            if let Some(code) = code.filter(|_| !is_consequence) {
                let message = format!("in the phase `{}`: {}", phase.name, problem.message);
                let default_help = format!("`quorate explain {}` prints its steps", phase.name);
                let help = problem.help.filter(|_| code.severity == Severity::Warning);
                self.sink.add_help(code, &span, message, help.unwrap_or(default_help));
            }
        }
        self.safety_facts.has_phase_error |= self.sink.error_count() > errors_before;
        self.included.push(phase.text.clone());
        with_phase_title(steps, &phase.title)
    }

    fn find_phase(&mut self, item: &Node) -> Option<(&'static Phase, Range<usize>)> {
        let mut fields = MapReader::of(item, self.sink)?;
        let node = fields.get("use")?;
        fields.finish(self.sink);
        let name = text(node, self.sink)?;
        let phase = phases::find(name);
        if phase.is_none() {
            let names: Vec<_> = phases::all().iter().map(|phase| phase.name).collect();
            let message = format!("there is no phase `{name}`");
            self.sink.push(&codes::UNKNOWN_PHASE, &node.span, message, suggest(name, &names));
            self.safety_facts.has_phase_error = true;
        }
        Some((phase?, node.span.clone()))
    }

    fn check_phase_order(
        &mut self,
        phase: &Phase,
        span: &Range<usize>,
        (earlier, later): (&[Node], &[Node]),
    ) {
        let missing_phases = |names: &[String], items: &[Node]| {
            let is_there = |name: &String| items.iter().any(|item| belongs_to_phase(item, name));
            (!names.is_empty() && !names.iter().any(is_there)).then(|| names.join("` or `"))
        };
        let requirement = if let Some(names) = missing_phases(&phase.after, earlier) {
            format!("come after the phase `{names}`")
        } else if let Some(names) = missing_phases(&phase.before, later) {
            format!("be followed by the phase `{names}`")
        } else if phase.needs_approval && !self.safety_facts.is_after_approval {
            "come after an `approve` step".to_owned()
        } else {
            return;
        };
        if !self.safety_facts.has_phase_error {
            let message = format!("the phase `{}` must {requirement}", phase.name);
            let help = "restore the order of the shipped playbook; to change a phase, paste the steps that \
                        `quorate explain PHASE` prints";
            self.sink.add_help(&codes::PHASE_ORDER, span, message, help);
        }
    }

    /// Reads the steps of a hook. Their problems are reported in the hook's file.
    fn parse_hook_steps(
        &mut self,
        hook: &mut Hook<'_>,
        (playbook, list): (&str, &Node),
        anchor: &Range<usize>,
        scope: &mut VariableScope,
    ) -> Vec<Step> {
        let is_taken = |name: &str| {
            self.safety_facts.step_spans.contains_key(name)
                || step_names(list).any(|(own, _)| own == name)
        };
        if let Some((name, node)) = step_names(hook.steps).find(|(name, _)| is_taken(name)) {
            let message = format!("{playbook} already has a step `{name}`");
            hook.sink.add_help(&codes::DUPLICATE_STEP, &node.span, message, "choose another name");
            return Vec::new();
        }
        let hook_steps = all_step_nodes(Some(hook.steps));
        if let Some(node) = hook_steps.iter().find_map(|step| step.get("irreversible")) {
            let message = "a hook cannot set the point of no return";
            let help = "remove `irreversible`, or attach the hook after the point of no return";
            hook.sink.add_help(&codes::NOT_HERE, &node.span, message, help);
            return Vec::new();
        }
        if self.safety_facts.is_past_no_return {
            for undo in hook_steps.iter().filter_map(|step| step.get("undo")) {
                let message =
                    format!("this `undo` never runs: {playbook} is past its point of no return");
                let help = "use `finally`, or attach the hook to an earlier phase";
                hook.sink.add_help(&codes::NEVER_ARMED, &undo.span, message, help);
            }
        }
        self.included.push(hook.source.to_owned());
        let has_approve_step =
            all_step_nodes(Some(list)).iter().any(|step| step.get("approve").is_some());
        let is_before_approval = has_approve_step && !self.safety_facts.is_after_approval;
        let steps = self.parse_included_steps(hook.steps, &mut hook.sink, anchor, scope);
        if is_before_approval && changes_before_approval(&steps) {
            let message =
                format!("this hook changes something before {playbook} requests approval");
            let help =
                "attach it after the approval, or declare `changes: nothing` if it only reads";
            hook.sink.add_help(&codes::NOT_HERE, &hook.steps.span, message, help);
        }
        let steps = steps.into_iter().map(|step| Step { is_hook: true, ..step });
        with_phase_title(steps.collect(), &format!("Hook {}", hook.name))
    }

    /// Reads steps that are written in another file. Later diagnostics about them point to `include_span`.
    fn parse_included_steps(
        &mut self,
        list: &Node,
        sink: &mut DiagnosticSink<'_>,
        include_span: &Range<usize>,
        scope: &mut VariableScope,
    ) -> Vec<Step> {
        // Spans in the other file mean nothing in this one, so those recorded from here on are replaced below.
        let outer_names = take(&mut self.safety_facts.step_spans);
        let (irreversible_before, approvals_before) =
            (self.safety_facts.irreversible_spans.len(), self.safety_facts.approval_sections.len());
        let mut inner = StepParser {
            catalogue: self.catalogue,
            callees: self.callees,
            sink,
            destroys: self.destroys,
            safety_facts: take(&mut self.safety_facts),
            called: BTreeMap::new(),
            included: Vec::new(),
            calls_unreadable_playbook: false,
        };
        // A `let` name does not cross into another file, so a phase can gain one without a conflict.
        let own_definitions = take(&mut scope.definitions);
        let steps = inner.parse_steps(list, scope, EnclosingLoops::default());
        self.safety_facts = inner.safety_facts;
        self.called.extend(inner.called);
        self.calls_unreadable_playbook |= inner.calls_unreadable_playbook;
        scope.definitions = own_definitions;
        scope.resolve_definitions(self.sink);
        let safety_facts = &mut self.safety_facts;
        let spans = safety_facts
            .step_spans
            .values_mut()
            .chain(&mut safety_facts.irreversible_spans[irreversible_before..]);
        for span in spans.chain(
            safety_facts.approval_sections[approvals_before..].iter_mut().map(|(span, _)| span),
        ) {
            span.clone_from(include_span);
        }
        safety_facts.step_spans.extend(outer_names);
        steps
    }
}

/// Whether a top-level item is a `use` of the phase `name`, or has the name of one of that phase's steps, as it does
/// when the phase was pasted into the playbook.
fn belongs_to_phase(item: &Node, name: &str) -> bool {
    if let Some(used) = item.get("use") {
        return used.as_str() == Some(name);
    }
    let name_of = |step: &Node| Some(step.get("name")?.as_str()?.to_owned());
    let steps = list_items(phases::find(name).map(|phase| &phase.steps));
    steps.iter().any(|step| name_of(step) == name_of(item))
}

fn changes_before_approval(steps: &[Step]) -> bool {
    let mut unapproved = steps.iter().take_while(|step| !matches!(step.kind, StepKind::Approve(_)));
    unapproved.any(|step| {
        matches!(&step.kind, StepKind::Action(call) if call.traits.changes.affects_cluster())
            || crate::rules::playbook::model::nested_steps(step)
                .is_some_and(changes_before_approval)
    })
}

fn step_names(list: &Node) -> impl Iterator<Item = (&str, &Node)> {
    let names = all_step_nodes(Some(list)).into_iter().filter_map(|step| step.get("name"));
    names.filter_map(|node| Some((node.as_str()?, node)))
}

fn with_phase_title(steps: Vec<Step>, title: &str) -> Vec<Step> {
    steps.into_iter().map(|step| Step { phase: Some(title.to_owned()), ..step }).collect()
}

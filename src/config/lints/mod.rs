//! Checks that only `quorate check` makes: likely mistakes, and secrets that `serve` could not open.

use std::{collections::BTreeSet, path::Path};

use quorate_domain::rules::{
    Rules,
    action::ChangeScope,
    bindings::is_always_false,
    codes,
    diagnostic::Diagnostic,
    playbook::{
        model::{ActionCall, DestructionLevel, Playbook, Step, StepKind, collect_action_calls},
        value_lint,
    },
    response::Response,
    yaml::{Document, Node, documents, read::DiagnosticSink},
};
use quorate_targets::dispatch::catalogue::catalogue;

mod alerts;
mod credentials;
mod grace;
mod inventory;
pub(super) mod local_checks;
mod nodes;
mod places;
pub(super) mod probe_interval;
mod promql;
pub(super) mod shell_syntax;
#[cfg(test)]
mod tests;

pub(super) use alerts::AlertingRules;
pub(super) use inventory::InventoryLinter;
use nodes::{list_items, map_pairs};

/// Lints one file. `alerts` is set if the check includes Prometheus alerting rules, and `inventory` if it includes
/// quorate configuration files.
pub(super) fn check(
    file: &str,
    text: &str,
    rules: &Rules,
    alerts: Option<&AlertingRules>,
    inventory: Option<&InventoryLinter<'_>>,
) -> Vec<Diagnostic> {
    check_documents(DiagnosticSink::new(file, text), documents(text).0, rules, alerts, inventory)
}

/// Like [`check`], but lints only playbooks, responses, hooks and overrides. Configuration documents are skipped,
/// because linting them opens the files that they name.
pub(super) fn check_rules_only(file: &str, text: &str, rules: &Rules) -> Vec<Diagnostic> {
    let (mut documents, _) = documents(text);
    documents.retain(|Document { root, .. }| {
        matches!(
            root.get("kind").and_then(Node::as_str),
            Some("Playbook" | "Response" | "Hook" | "Override")
        ) && root.get("spec").is_some()
    });
    check_documents(DiagnosticSink::new(file, text), documents, rules, None, None)
}

fn check_documents(
    mut sink: DiagnosticSink<'_>,
    documents: Vec<Document>,
    rules: &Rules,
    alerts: Option<&AlertingRules>,
    inventory: Option<&InventoryLinter<'_>>,
) -> Vec<Diagnostic> {
    let file = sink.file();
    let default_every = || super::Config::without_file(Path::new("")).poll.every;
    let every = inventory.map_or_else(default_every, |it| it.watch_every);
    for document in documents {
        let root = &document.root;
        let name =
            root.get("metadata").and_then(|head| head.get("name")?.as_str()).unwrap_or_default();
        match (root.get("kind").and_then(Node::as_str), root.get("spec")) {
            (Some("Playbook"), Some(spec)) => {
                let Some(playbook) = rules.playbooks.get(name) else { continue };
                warn_unused_params(playbook, spec, &mut sink);
                warn_unexpired_silences(playbook, spec, &mut sink);
                warn_dead_cleanup(playbook, spec, &mut sink);
                warn_unguarded_removals(playbook, spec, &mut sink);
                value_lint::check(spec, &mut sink);
                inventory.inspect(|it| it.check_rules(spec, &mut sink));
            }
            (Some("Hook"), Some(spec)) => {
                value_lint::check(spec, &mut sink);
                inventory.inspect(|it| it.check_rules(spec, &mut sink));
            }
            (Some("Override"), Some(spec)) => {
                let response = spec.get("response").and_then(Node::as_str).unwrap_or_default();
                grace::check(response, spec, rules, every, &mut sink);
                inventory.inspect(|it| it.check_override(spec, &mut sink));
            }
            (Some("Response"), Some(spec)) => {
                let Some(response) = rules.responses.get(name) else { continue };
                warn_dead_rungs(response, spec, &mut sink);
                grace::check(name, spec, rules, every, &mut sink);
                alerts.inspect(|it| it.check_signals(response, spec, &mut sink));
                inventory.inspect(|it| it.check_rules(spec, &mut sink));
            }
            _ => {
                let folder = Path::new(file).parent().unwrap_or(Path::new(""));
                credentials::check(root, folder, &mut sink);
                let shared = root.get(super::defaults::DEFAULTS_KEY);
                for entry in list_items(root.get("clusters")).iter().chain([root]).chain(shared) {
                    if !inventory.is_some_and(|it| it.has_alertmanager(entry)) {
                        warn_missing_alertmanager(entry, &mut sink);
                    }
                    entry.get("etcd").inspect(|etcd| {
                        credentials::check_tls_and_password(etcd, folder, &mut sink);
                    });
                    credentials::check_endpoints(entry, folder, &mut sink);
                    credentials::check_power(entry, folder, &mut sink);
                    inventory.inspect(|it| it.check_cluster(entry, &mut sink));
                }
            }
        }
    }
    sink.finish()
}

/// The source text of the playbooks that are already known to have no lint warnings, apart from those that need an
/// inventory. A check without an inventory can skip them. Parsing them again would take a third of its time.
pub(super) fn finding_free_playbook_sources(rules: &Rules) -> BTreeSet<&str> {
    let plain = rules.playbooks.values().filter(|playbook| {
        let named = [
            unused_params(playbook),
            steps_with_dead_cleanup(playbook),
            unguarded_removal_steps(playbook),
        ];
        named.iter().all(Vec::is_empty) && !may_silence(playbook) && !has_argv_or_url(playbook)
    });
    plain.map(|playbook| &*playbook.summary.document).collect()
}

fn has_argv_or_url(playbook: &Playbook) -> bool {
    let has = |call: &&ActionCall| call.args.contains_key("argv") || call.args.contains_key("url");
    playbook.action_calls().iter().any(has)
}

/// The parameters that the playbook never references. A parameter that names members whose data may be destroyed is
/// never reported: a guard reads it, to check that those members are permanently lost.
fn unused_params(playbook: &Playbook) -> Vec<&str> {
    let written = &playbook.summary.document;
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let read: Vec<_> = written
        .split("params.")
        .skip(1)
        .filter_map(|rest| rest.split(|c| !is_word(c)).next())
        .collect();
    let own = playbook.params.iter().filter(|param| !param.ty.names_destroyable_members());
    let names = own.map(|param| param.name.as_str());
    names.filter(|name| !read.contains(name) && !written.contains("params[")).collect()
}

fn warn_unused_params(playbook: &Playbook, spec: &Node, sink: &mut DiagnosticSink<'_>) {
    let unused = unused_params(playbook);
    for (key, _) in map_pairs(spec.get("params")) {
        if unused.contains(&key.name.as_str()) {
            let help = format!("reference it as `params.{}`, or remove it", key.name);
            sink.add_help(&codes::UNUSED_PARAM, &key.span, "this parameter is never used", help);
        }
    }
}

fn may_silence(playbook: &Playbook) -> bool {
    collect_action_calls(&playbook.steps).iter().any(|call| call.traits.only_affects_notifications)
}

/// The YAML nodes of all steps in a spec, including those inside loops.
fn step_nodes(spec: &Node) -> Vec<&Node> {
    let (mut steps, mut left) = (Vec::new(), vec![spec.get("steps")]);
    while let Some(list) = left.pop() {
        steps.extend(list_items(list));
        left.extend(
            list_items(list).iter().filter_map(|step| Some(step.get("foreach")?.get("do"))),
        );
    }
    steps
}

/// The names of the action steps that satisfy `is_meant`, including those inside loops.
fn matching_step_names(steps: &[Step], is_meant: fn(&Step, &ActionCall) -> bool) -> Vec<&str> {
    let mut found = Vec::new();
    for step in steps {
        if let StepKind::Foreach { steps, .. } = &step.kind {
            found.extend(matching_step_names(steps, is_meant));
        } else if matches!(&step.kind, StepKind::Action(call) if is_meant(step, call)) {
            found.push(step.name.as_str());
        }
    }
    found
}

/// The YAML nodes of the steps with these names.
fn step_nodes_named<'n>(spec: &'n Node, names: &[&str]) -> Vec<&'n Node> {
    let is_one = |step: &&Node| {
        step.get("name").and_then(Node::as_str).is_some_and(|name| names.contains(&name))
    };
    step_nodes(spec).into_iter().filter(is_one).collect()
}

/// The steps that remove a member unconditionally, with no guard checking that it is permanently lost.
fn unguarded_removal_steps(playbook: &Playbook) -> Vec<&str> {
    if playbook.destroys != DestructionLevel::Nothing {
        return Vec::new();
    }
    matching_step_names(&playbook.steps, |step, call| {
        call.traits.has_no_rollback
            && call.traits.changes == ChangeScope::Membership
            && step.when.is_none()
    })
}

fn warn_unguarded_removals(playbook: &Playbook, spec: &Node, sink: &mut DiagnosticSink<'_>) {
    for name in step_nodes_named(spec, &unguarded_removal_steps(playbook))
        .iter()
        .filter_map(|step| step.get("name"))
    {
        let message =
            "this step can remove a voter, and no guard checks that the voter is permanently lost";
        let help = "set `destroys: member`, or add a `when` if the step is only for a learner or a member that never started";
        sink.add_help(&codes::REMOVES_UNGUARDED, &name.span, message, help);
    }
}

/// The steps that have `undo` or `finally`, and change nothing.
fn steps_with_dead_cleanup(playbook: &Playbook) -> Vec<&str> {
    matching_step_names(&playbook.steps, |step, call| {
        call.traits.changes == ChangeScope::Nothing
            && !(step.undo.is_empty() && step.finally.is_empty())
    })
}

fn warn_dead_cleanup(playbook: &Playbook, spec: &Node, sink: &mut DiagnosticSink<'_>) {
    for (key, _) in step_nodes_named(spec, &steps_with_dead_cleanup(playbook))
        .into_iter()
        .flat_map(|it| map_pairs(Some(it)))
    {
        if ["undo", "finally"].contains(&key.name.as_str()) {
            let message =
                "this list does not run after the step succeeds, because the step changes nothing";
            let help =
                "move the list to the step that makes the change, or declare this step's `changes`";
            sink.add_help(&codes::NEVER_ARMED, &key.span, message, help);
        }
    }
}

/// Warns if the playbook creates Alertmanager silences and never expires them. A single `finally` entry that expires
/// silences is enough, on any step, because it expires all of the run's silences.
fn warn_unexpired_silences(playbook: &Playbook, spec: &Node, sink: &mut DiagnosticSink<'_>) {
    if !may_silence(playbook) {
        return;
    }
    let (steps, catalogue) = (step_nodes(spec), catalogue());
    for (key, _) in steps.iter().flat_map(|step| map_pairs(Some(step))) {
        let row = catalogue.get(key.name.as_str()).filter(|row| row.silences);
        let Some(expire) = row.and_then(|row| row.undo) else { continue };
        let mut finalizers = steps.iter().flat_map(|step| list_items(step.get("finally")));
        if finalizers.all(|entry| entry.get(expire).is_none()) {
            let help = format!("add `finally: [{{{expire}: {{}}}}]`");
            sink.add_help(
                &codes::NEVER_EXPIRED,
                &key.span,
                "this silence stays active after the run ends",
                help,
            );
        }
    }
}

fn warn_dead_rungs(response: &Response, spec: &Node, sink: &mut DiagnosticSink<'_>) {
    for (node, rung) in list_items(spec.get("ladder")).iter().zip(&response.ladder) {
        if let Some(when) =
            node.get("when").filter(|_| rung.when.as_ref().is_some_and(is_always_false))
        {
            let message = format!("{} is never run by this rung", rung.playbook);
            sink.add(&codes::DEAD_RUNG, &when.span, message);
        }
    }
}

fn warn_missing_alertmanager(entry: &Node, sink: &mut DiagnosticSink<'_>) {
    let lacks = entry.get("etcd").is_some() && entry.get("alertmanager").is_none();
    if let Some(name) = entry.get("name").filter(|_| lacks) {
        let message = "no Alertmanager is configured for this cluster: silences do not block repairs, a missed alert \
            arrives only when it is repeated, and `notify.alertmanager` sends nothing";
        sink.add_help(&codes::NO_ALERTMANAGER, &name.span, message, "add `alertmanager: {url: …}`");
    }
}

//! Tests runs of small playbooks. No action is performed: the tests journal the results themselves.

mod author;
mod forecasts;
mod laws;
mod records;
mod resuming;
mod table;
mod undoing;
mod walk;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use serde_json::{Value as Json, json};

use super::{
    apply::{Illegal, apply},
    event::{ApprovalRequest, CleanupList, EntryKey, Outcome, RunEvent, RunMode},
    next::next_work,
    path::Path,
    plan::Plan,
    resume,
    state::{Run, StepRun},
    todo::{LocatedStep, WorkItem},
};
use crate::{
    base::{id::RunId, time::Time},
    rules::{
        self,
        action::{
            ActionSpec, ArgSpec, ArgType, Catalogue, ChangeScope, ErrorKind, Failure, OnResume,
        },
        expr::Type,
        playbook::model::{Playbook, Step, StepKind},
    },
};

/// Test actions, named after their effect on the target.
fn catalogue() -> Catalogue {
    let row = |name, changes, on_resume| ActionSpec {
        args: vec![ArgSpec { name: "member", ty: ArgType::Text, required: false, help: "any" }],
        output: Type::record([
            ("id", Type::Str),
            ("n", Type::Int),
            ("revision", Type::Int),
            ("member_id", Type::Str),
        ]),
        timeout: Duration::from_mins(1),
        ..ActionSpec::new(name, changes, on_resume, "For tests.")
    };
    let rows = [
        row("do.look", ChangeScope::Nothing, OnResume::Rerun),
        row("do.it", ChangeScope::Service, OnResume::Probe),
        row("do.back", ChangeScope::Service, OnResume::Probe),
        row("do.tidy", ChangeScope::Service, OnResume::Rerun),
        ActionSpec {
            args: vec![ArgSpec {
                name: "member",
                ty: ArgType::Member,
                required: true,
                help: "its",
            }],
            ..row("do.to", ChangeScope::Service, OnResume::Probe)
        },
    ];
    Arc::new(rows.into_iter().map(|row| (row.name, row)).collect())
}

/// Builds a playbook `p` with these steps, a list `params.members` and a `verify`. `also` holds the steps of further
/// playbooks, separated by `---`.
fn playbook_with_callees(steps: &str, also: &str) -> Playbook {
    let head = |name: &str| {
        format!(
            "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: {name}, description: A small \
             one.}}\nspec:\n  destroys: nothing\n  params:\n    members: {{type: list, default: \
             [m1, m2]}}\n  timeout: 1h\n  verify: 'size(params.members) > 0'\n  steps:\n"
        )
    };
    let mut parts = vec![format!("{}{steps}", head("p"))];
    for (index, part) in also.split("---\n").filter(|part| !part.is_empty()).enumerate() {
        parts.push(format!("{}{part}", head(&format!("part{index}"))));
    }
    let text = parts.join("---\n");
    let (loaded, found) = rules::load(&[("small.yaml".into(), text.clone())], &catalogue());
    assert!(!rules::has_errors(&found), "{found:#?}\n{text}");
    Playbook::clone(&loaded.playbooks["p"])
}

fn plan_of(playbook: &Playbook) -> Plan {
    let mut plan = Plan {
        verify_message: None,
        is_legacy: false,
        playbook: playbook.name.clone(),
        cluster: "c1".into(),
        text: playbook.text.clone(),
        digest: playbook.digest.clone(),
        destroys: playbook.destroys,
        members_at_risk: Vec::new(),
        timeout: playbook.timeout,
        params: [].into(),
        alert: None,
        members: vec!["m1".into(), "m2".into(), "m3".into()],
        hosts: vec!["h1".into()],
        nodes: [].into(),
        locations_digest: None,
        manual_or_scheduled: None,
        scope: super::scope::RunScope::default(),
        steps: playbook.steps.clone(),
        verify: playbook.verify.clone(),
    };
    plan.params = plan.validate_params(&playbook.name, &playbook.params, [].into()).unwrap();
    plan
}

/// A run that has just begun.
fn start_run(steps: &str) -> Run {
    start_run_with_callees(steps, "")
}

fn start_run_with_callees(steps: &str, also: &str) -> Run {
    let plan = Arc::new(plan_of(&playbook_with_callees(steps, also)));
    let (mode, by) = (RunMode::Auto, "a test".to_owned());
    let started = RunEvent::RunStarted { incident: None, plan, mode, by };
    Run::start(RunId(uuid::Uuid::nil()), &started, Time(0)).unwrap()
}

/// Parses a step path.
fn step_path(path: &str) -> Path {
    path.parse().unwrap()
}

fn tool_failure() -> Failure {
    Failure::new(ErrorKind::Tool, "no")
}

/// Everything that can be done now.
fn available_work(run: &Run) -> Vec<WorkItem<'_>> {
    next_work(run, &BTreeSet::new())
}

/// The result of `available_work` as strings, for comparison.
fn available_work_labels(run: &Run) -> Vec<String> {
    available_work(run).iter().map(work_label).collect()
}

fn work_label(todo: &WorkItem<'_>) -> String {
    match todo {
        WorkItem::Begin(at) => format!("begin {}", at.path),
        WorkItem::Retry(at, _) => format!("retry {}", at.path),
        WorkItem::Resolve(at) => format!("? {}", at.path),
        WorkItem::Expand(at) => format!("expand {}", at.path),
        WorkItem::Until(at, _, item) => format!("until {}[{item}]", at.path),
        WorkItem::Await(at, _) => format!("await {}", at.path),
        WorkItem::Entry(key, ..) => entry_label(key),
        WorkItem::RetryEntry(key, ..) => format!("retry {}", entry_label(key)),
        WorkItem::ResolveEntry(key, ..) => format!("? {}", entry_label(key)),
        WorkItem::Unwind(outcome, failure) => {
            format!("unwind {}: {}", outcome.label(), failure.message)
        }
        WorkItem::Park(parking) => format!("park: {}", parking.why.trim_end_matches('.')),
        WorkItem::Verify(_) => "verify".into(),
        WorkItem::Finish(outcome, _) => format!("finish {}", outcome.label()),
    }
}

fn entry_label(key: &EntryKey) -> String {
    let list = if key.list == CleanupList::Undo { "undo" } else { "finally" };
    format!("{list} {} {}", key.step, key.index)
}

#[track_caller]
fn apply_events(run: &mut Run, events: impl IntoIterator<Item = RunEvent>) {
    for event in events {
        apply(run, &event, Time(0)).unwrap_or_else(|illegal| panic!("{illegal}"));
    }
}

fn assert_event_rejected(run: &mut Run, event: &RunEvent) -> Illegal {
    let before = run.clone();
    let illegal = apply(run, event, Time(0)).unwrap_err();
    assert_eq!(*run, before, "what is refused changes nothing");
    illegal
}

fn step_started(run: &Run, path: &str) -> RunEvent {
    let step = step_path(path);
    let irreversible = run.plan.step(&step).unwrap().irreversible;
    let attempt = run.steps.get(&step).map_or(0, |row| row.attempts) + 1;
    let (args, before, quiesced, loss) = (json!({}), Json::Null, None, None);
    RunEvent::StepStarted { step, attempt, args, before, quiesced, irreversible, loss }
}

fn step_done(path: &str, changed: bool) -> RunEvent {
    let (released, built) = (None, None);
    RunEvent::StepDone { step: step_path(path), output: json!({"n": 1}), changed, released, built }
}

fn step_failed(path: &str, last: bool) -> RunEvent {
    RunEvent::StepFailed { step: step_path(path), failure: tool_failure(), last }
}

fn step_doubted(path: &str) -> RunEvent {
    RunEvent::StepDoubted { step: step_path(path), why: "it does not answer".into() }
}

fn step_disproved(path: &str) -> RunEvent {
    RunEvent::StepDisproved { step: step_path(path), finding: "it is untouched".into() }
}

fn foreach_started(path: &str, items: &[&str]) -> RunEvent {
    let items = items.iter().map(|item| Arc::from(*item)).collect();
    RunEvent::ForeachStarted { step: step_path(path), items }
}

fn call_started(path: &str) -> RunEvent {
    RunEvent::CallStarted { step: step_path(path), params: [].into() }
}

fn entry_key(path: &str, list: CleanupList, index: usize) -> EntryKey {
    EntryKey { step: step_path(path), list, index }
}

fn entry_started(run: &Run, entry: EntryKey) -> RunEvent {
    let attempt = run.cleanup_entries.get(&entry).map_or(0, |row| row.attempts) + 1;
    RunEvent::EntryStarted { entry, attempt, args: json!({}), before: Json::Null }
}

fn entry_done(entry: EntryKey) -> RunEvent {
    RunEvent::EntryDone { entry, changed: true, released: None }
}

fn entry_failed(entry: EntryKey, last: bool) -> RunEvent {
    RunEvent::EntryFailed { entry, failure: tool_failure(), last }
}

fn run_parked() -> RunEvent {
    RunEvent::RunParked { why: "no".into(), pending_cleanup: Vec::new() }
}

fn run_resumed(run: &Run) -> RunEvent {
    let retry = resume::paths_to_retry(run);
    RunEvent::RunResumed { by: "ann".into(), reason: "looked".into(), retry, places: None }
}

fn unwind_started(outcome: Outcome, undo: bool) -> RunEvent {
    RunEvent::UnwindStarted { outcome, failure: tool_failure(), undo, stop: None, abandoned: None }
}

fn approval_requested(path: &str) -> RunEvent {
    let (survivor, show, loss) = (None, Vec::new(), None);
    let (evidence, commands, until) = (Vec::new(), Vec::new(), Time(1_000_000));
    let ask = ApprovalRequest {
        changes: Vec::new(),
        digest: "d".into(),
        reasons: Vec::new(),
        objections: Vec::new(),
        summary: None,
        reachable: [].into(),
        quarantined_members: [].into(),
        survivor,
        show,
        loss,
        evidence,
        listing: super::listing::CommandListing { lines: commands, ..Default::default() },
        until,
    };
    RunEvent::ApprovalAsked { step: step_path(path), ask: Box::new(ask) }
}

fn approved() -> RunEvent {
    let (by, reason, digest) = ("ann".into(), "looked".into(), "d".into());
    RunEvent::Approved { by, reason, digest, max_loss: None }
}

fn denied() -> RunEvent {
    RunEvent::Denied { by: "ann".into(), reason: "no".into() }
}

/// Journals the start and success of a step.
#[track_caller]
fn complete_step(run: &mut Run, path: &str, changed: bool) {
    let start = step_started(run, path);
    apply_events(run, [start, step_done(path, changed)]);
}

/// Journals the start and permanent failure of a step.
#[track_caller]
fn fail_step(run: &mut Run, path: &str) {
    let start = step_started(run, path);
    apply_events(run, [start, step_failed(path, true)]);
}

/// Journals the start and success of an `undo` or `finally` entry.
#[track_caller]
fn complete_cleanup_entry(run: &mut Run, entry: EntryKey) {
    let start = entry_started(run, entry.clone());
    apply_events(run, [start, entry_done(entry)]);
}

/// A fake executor. Every step and entry succeeds unless it is listed in `fails`.
#[derive(Default)]
struct FakeRunExecutor {
    /// The steps that fail, and the entries that fail, written as `undo a 0`.
    fails: &'static [&'static str],
    /// Steps that find nothing to do.
    unchanged: &'static [&'static str],
    /// The loop items before which the loop's `until` condition is true.
    stops: &'static [&'static str],
    /// The items of each loop. Defaults to two members.
    items: &'static [&'static str],
}

impl FakeRunExecutor {
    /// Drives the run until it finishes or waits, always taking the first available work. Returns the work in order.
    fn run_and_trace(&self, run: &mut Run) -> Vec<String> {
        let mut trace = Vec::new();
        let mut checked = BTreeSet::new();
        for _ in 0..500 {
            let known = std::mem::take(&mut checked);
            let events = {
                let todos = next_work(run, &known);
                let Some(todo) = todos.first() else { return trace };
                trace.push(work_label(todo));
                self.events_for_work(run, todo, &mut checked)
            };
            if events.is_empty() && checked.is_empty() {
                return trace;
            }
            apply_events(run, events);
        }
        panic!("no end: {trace:?}");
    }

    fn events_for_work(
        &self,
        run: &Run,
        todo: &WorkItem<'_>,
        checked: &mut BTreeSet<Path>,
    ) -> Vec<RunEvent> {
        match todo {
            WorkItem::Begin(at) | WorkItem::Retry(at, _) => self.events_for_attempt(run, at),
            WorkItem::Resolve(at) => vec![step_failed(&at.path.to_string(), true)],
            WorkItem::Expand(at) if run.plan.step(&at.path).is_some_and(is_loop) => {
                let names = if self.items.is_empty() { &["m1", "m2"][..] } else { self.items };
                vec![foreach_started(&at.path.to_string(), names)]
            }
            WorkItem::Expand(at) => vec![call_started(&at.path.to_string())],
            WorkItem::Until(at, _, item) if self.stops.contains(&&**item) => {
                vec![RunEvent::ForeachStopped { step: at.path.clone(), item: item.clone() }]
            }
            WorkItem::Until(at, _, item) => {
                checked.insert(at.path.iteration(item.clone()));
                Vec::new()
            }
            WorkItem::Await(..) | WorkItem::Park(_) => Vec::new(),
            WorkItem::Entry(key, ..)
            | WorkItem::RetryEntry(key, ..)
            | WorkItem::ResolveEntry(key, ..) => {
                let fails = self.fails.contains(&entry_label(key).as_str());
                let end =
                    if fails { entry_failed(key.clone(), true) } else { entry_done(key.clone()) };
                vec![entry_started(run, key.clone()), end]
            }
            WorkItem::Unwind(outcome, _) => vec![unwind_started(*outcome, true)],
            WorkItem::Verify(_) => vec![RunEvent::Verified],
            WorkItem::Finish(outcome, failure) => {
                vec![RunEvent::RunFinished { outcome: *outcome, failure: failure.clone() }]
            }
        }
    }

    fn events_for_attempt(&self, run: &Run, at: &LocatedStep<'_>) -> Vec<RunEvent> {
        let path = at.path.to_string();
        let start = is_action(at).then(|| step_started(run, &path));
        let tries = run.steps.get(&at.path).map_or(1, StepRun::next_attempt_number);
        let end = if self.fails.contains(&path.as_str()) {
            step_failed(&path, at.step.retry.is_final_attempt(tries, &tool_failure()))
        } else {
            step_done(&path, start.is_some() && !self.unchanged.contains(&path.as_str()))
        };
        start.into_iter().chain([end]).collect()
    }
}

fn is_action(at: &LocatedStep<'_>) -> bool {
    matches!(at.step.kind, StepKind::Action(_))
}

fn is_loop(step: &Step) -> bool {
    matches!(step.kind, StepKind::Foreach { .. })
}

//! Property tests over random plans, with failing, late and lost actions, crashes and operator input. Every journal
//! prefix must replay to the same state, and every run must finish.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Run, approval_requested, approved,
    author::{PlaybookRng, random_run},
    call_started, denied, entry_done, entry_failed, entry_started, foreach_started, is_action,
    is_loop, step_done, step_failed, step_path, step_started, tool_failure, work_label,
};
use crate::{
    base::time::Time,
    rules::playbook::model::StepKind,
    run::{
        apply::apply,
        event::{CleanupList, EntryKey, Outcome, RunEvent},
        lists,
        next::next_work,
        path::Path,
        resume,
        state::StepStatus,
        todo::{LocatedStep, WorkItem},
    },
};

/// The actions that have started and not yet returned.
type ActionsInProgress = BTreeSet<String>;

/// One simulated run, with the state needed to check its invariants.
struct RunSimulation<'d> {
    dice: &'d mut PlaybookRng,
    run: Run,
    /// The run as rebuilt from serialized records after a restart.
    replayed: Run,
    under_way: ActionsInProgress,
    /// The loop iterations for which `until` was just found false.
    checked: BTreeSet<Path>,
    now: i64,
    /// The start order of each step whose `undo` has begun.
    undone: Vec<usize>,
    log: Vec<String>,
    /// The failure rate: one in this many operations fails.
    trouble: usize,
}

impl RunSimulation<'_> {
    /// Applies records to the live and the replayed run, and checks that they match.
    fn apply_and_replay(&mut self, events: Vec<RunEvent>) {
        for event in events {
            self.now += i64::try_from(self.dice.below(3000)).unwrap();
            self.log.push(format!("{} {event:?}", event.kind()).chars().take(160).collect());
            let text = serde_json::to_string(&event).unwrap();
            let read: RunEvent = serde_json::from_str(&text).unwrap();
            assert_eq!(read, event);
            self.check_event_invariants(&event);
            let applied = apply(&mut self.run, &event, Time(self.now));
            applied.unwrap_or_else(|illegal| panic!("{illegal}\n{}", self.log.join("\n")));
            apply(&mut self.replayed, &read, Time(self.now)).unwrap();
            assert_eq!(self.replayed, self.run, "a replay is the same run");
            let nothing = BTreeSet::new();
            assert_eq!(next_work(&self.replayed, &nothing), next_work(&self.run, &nothing));
        }
        self.check_state_invariants();
    }

    /// Checks the invariants of an event before it is applied.
    fn check_event_invariants(&mut self, event: &RunEvent) {
        if let RunEvent::StepStarted { step, .. } = event {
            let stage = self.run.steps.get(step).map(|row| &row.status);
            let fresh = !matches!(stage, Some(StepStatus::Done { .. } | StepStatus::Started));
            assert!(fresh && self.run.unwind.is_none(), "{step} is done twice");
        } else if let RunEvent::EntryStarted { entry, .. } = event {
            self.check_undo_order(entry);
        } else if let RunEvent::RunResumed { retry, .. } = event {
            self.undone.clear();
            for path in retry {
                assert!(!resume::precedes_point_of_no_return(&self.run, path), "{path}");
            }
        } else if let RunEvent::RunFinished { outcome, .. } = event {
            self.check_outcome(*outcome);
        }
    }

    /// Undo goes backwards, and never past the point of no return.
    fn check_undo_order(&mut self, entry: &EntryKey) {
        if entry.list == CleanupList::Undo {
            assert!(self.run.point_of_no_return.is_none(), "{entry:?}");
            let order = self.run.steps[&entry.step].order;
            let backwards = self.undone.last().is_none_or(|last| order <= *last);
            assert!(backwards, "{entry:?}\n{}", self.log.join("\n"));
            self.undone.push(order);
        }
    }

    /// Checks that the outcome matches the state of the steps and their cleanup.
    fn check_outcome(&self, outcome: Outcome) {
        let broken = self
            .run
            .cleanup_entries
            .values()
            .any(|row| row.status.is_doubted_or_permanently_failed());
        assert!(!broken || outcome == Outcome::Failed, "{outcome:?}\n{}", self.log.join("\n"));
        for (row, at) in lists::started_steps(&self.run) {
            assert_ne!(row.status, StepStatus::Started, "{} is under way", at.path);
            for list in [CleanupList::Undo, CleanupList::Finally] {
                let undoes = self.run.unwind.as_ref().is_some_and(|unwind| unwind.undo);
                if outcome == Outcome::Failed || (list == CleanupList::Undo && !undoes) {
                    continue;
                }
                let open = lists::cleanup_progress(&self.run, row, &at, list);
                assert!(matches!(open, lists::CleanupProgress::Clear), "{} is armed", at.path);
            }
        }
    }

    /// Checks the invariants that hold in every state.
    fn check_state_invariants(&self) {
        let todos = next_work(&self.run, &self.checked);
        let shown = || {
            format!(
                "{:?}\n{}",
                todos.iter().map(work_label).collect::<Vec<_>>(),
                self.log.join("\n")
            )
        };
        assert_eq!(todos.is_empty(), !self.run.is_active(), "{}", shown());
        let whole = todos.iter().any(|todo| {
            matches!(
                todo,
                WorkItem::Unwind(..)
                    | WorkItem::Park(_)
                    | WorkItem::Verify(_)
                    | WorkItem::Finish(..)
            )
        });
        assert!(todos.len() == 1 || !whole, "{}", shown());
        let rows = self.run.steps.values().chain(self.run.cleanup_entries.values());
        let under_way = rows.filter(|row| row.status == StepStatus::Started).count();
        assert!(!whole || under_way == 0, "{}", shown());
        if self.run.point_of_no_return.is_some() {
            let undoes = |todo: &WorkItem<'_>| {
                let undo = todo.entry().is_some_and(|key| key.list == CleanupList::Undo);
                undo || matches!(todo, WorkItem::Unwind(..))
            };
            assert!(!todos.iter().any(undoes), "{}", shown());
        }
        self.check_parallelism_limits(&todos);
    }

    /// Checks that no loop exceeds its parallelism limit.
    fn check_parallelism_limits(&self, todos: &[WorkItem<'_>]) {
        let mut open: BTreeMap<Path, BTreeSet<Path>> = BTreeMap::new();
        for todo in todos {
            let resolved = if let WorkItem::Resolve(at) = todo { Some(&at.path) } else { None };
            let of_entry = todo.entry().map(|key| &key.step);
            let Some(path) = todo.step_to_begin().or(resolved).or(of_entry) else { continue };
            let mut scope = path.scope();
            while !scope.is_root() {
                if let Some(looped) = scope.loop_of_iteration() {
                    open.entry(looped).or_default().insert(scope.clone());
                }
                scope = scope.scope();
            }
        }
        for (looped, iterations) in open.into_iter().filter(|_| self.run.unwind.is_none()) {
            let step = self.run.plan.step(&looped).unwrap();
            let StepKind::Foreach { at_once, .. } = &step.kind else {
                panic!("{looped} is a loop")
            };
            assert!(iterations.len() <= *at_once, "{looped}: {iterations:?}");
        }
    }

    /// Simulates one random event. Returns `false` once the run has finished.
    fn simulate_random_event(&mut self) -> bool {
        if self.run.finished.is_some() {
            return false;
        }
        if self.run.parked.is_some() {
            self.simulate_operator();
            return true;
        }
        if self.dice.one_in(self.trouble * 12) {
            self.under_way.clear(); // a crash loses the results of all running actions
        }
        if self.dice.one_in(self.trouble * 40)
            && self.run.unwind.is_none()
            && self.run.point_of_no_return.is_none()
        {
            let failure = tool_failure();
            let undo = true;
            let outcome = Outcome::Cancelled;
            self.apply_and_replay(vec![RunEvent::UnwindStarted {
                outcome,
                failure,
                undo,
                stop: None,
                abandoned: None,
            }]);
            return true;
        }
        let run = self.run.clone();
        let todos = next_work(&run, &self.checked);
        let todo = &todos[self.dice.below(todos.len())];
        self.simulate_work(todo);
        true
    }

    fn simulate_operator(&mut self) {
        let past = self.run.point_of_no_return.is_some();
        let event = if self.dice.one_in(6) {
            let outcome = Outcome::Abandoned;
            RunEvent::UnwindStarted {
                outcome,
                failure: tool_failure(),
                undo: !past,
                stop: None,
                abandoned: None,
            }
        } else {
            let retry = resume::paths_to_retry(&self.run);
            RunEvent::RunResumed { by: "ann".into(), reason: "looked".into(), retry, places: None }
        };
        self.apply_and_replay(vec![event]);
        // Make failures rarer each time the simulated operator deals with a parked run, so that the run eventually
        // finishes.
        self.trouble += 1;
    }

    fn simulate_work(&mut self, todo: &WorkItem<'_>) {
        let what = work_label(todo);
        let goes_wrong = self.dice.one_in(self.trouble);
        match todo {
            WorkItem::Begin(at) | WorkItem::Retry(at, _) => {
                self.simulate_step_start(at, goes_wrong);
            }
            WorkItem::Resolve(at) => {
                let is_under_way = self.under_way.remove(&what);
                self.simulate_step_end(at, is_under_way, goes_wrong);
            }
            WorkItem::Expand(at) => self.simulate_expansion(at, goes_wrong),
            WorkItem::Until(at, _, item) => {
                if self.dice.one_in(3) {
                    let (step, item) = (at.path.clone(), item.clone());
                    self.apply_and_replay(vec![RunEvent::ForeachStopped { step, item }]);
                } else {
                    self.checked.insert(at.path.iteration(item.clone()));
                }
            }
            WorkItem::Await(at, _) => {
                let path = at.path.to_string();
                let event = match self.dice.below(self.trouble * 2) {
                    0 => denied(),
                    1 => step_failed(&path, true),
                    _ => approved(),
                };
                self.apply_and_replay(vec![event]);
            }
            WorkItem::Entry(key, _, entry) | WorkItem::RetryEntry(key, _, entry, _) => {
                let entry_run = self.run.cleanup_entries.get(key);
                let tries = entry_run.map_or(1, super::StepRun::next_attempt_number);
                let last = entry.retry.is_final_attempt(tries, &tool_failure());
                self.simulate_entry_start(key, last, goes_wrong);
            }
            WorkItem::ResolveEntry(key, _, entry) => {
                // The running attempt is already included in `attempts`.
                let row = &self.run.cleanup_entries[key];
                let tries = row.attempts - row.attempts_before_resume;
                let last = entry.retry.is_final_attempt(tries, &tool_failure());
                let event = if goes_wrong {
                    entry_failed(key.clone(), last)
                } else {
                    entry_done(key.clone())
                };
                self.apply_and_replay(vec![event]);
            }
            WorkItem::Unwind(outcome, failure) => {
                let (outcome, failure, undo) = (*outcome, failure.clone(), true);
                self.apply_and_replay(vec![RunEvent::UnwindStarted {
                    outcome,
                    failure,
                    undo,
                    stop: None,
                    abandoned: None,
                }]);
            }
            WorkItem::Park(parking) => {
                let (why, pending_cleanup) = (parking.why.clone(), parking.pending_cleanup.clone());
                self.apply_and_replay(vec![RunEvent::RunParked { why, pending_cleanup }]);
            }
            WorkItem::Verify(_) if goes_wrong => {
                self.apply_and_replay(vec![RunEvent::VerifyFailed { failure: tool_failure() }]);
            }
            WorkItem::Verify(_) => self.apply_and_replay(vec![RunEvent::Verified]),
            WorkItem::Finish(outcome, failure) => {
                let (outcome, failure) = (*outcome, failure.clone());
                self.apply_and_replay(vec![RunEvent::RunFinished { outcome, failure }]);
            }
        }
    }

    fn simulate_step_start(&mut self, at: &LocatedStep<'_>, goes_wrong: bool) {
        let path = at.path.to_string();
        let tries = self.run.steps.get(&at.path).map_or(1, super::StepRun::next_attempt_number);
        let last = at.step.retry.is_final_attempt(tries, &tool_failure());
        let fresh = !self.run.steps.contains_key(&at.path);
        let asks = matches!(at.step.kind, StepKind::Approve(_));
        let events = if fresh && at.step.when.is_some() && self.dice.one_in(3) {
            vec![RunEvent::StepSkipped { step: at.path.clone() }]
        } else if goes_wrong && self.dice.one_in(2) {
            // The step fails before it can act.
            vec![step_failed(&path, last)]
        } else if asks && self.run.approval.is_none() && self.dice.one_in(2) {
            vec![approval_requested(&path)]
        } else if is_action(at) {
            self.under_way.insert(format!("? {path}"));
            vec![step_started(&self.run, &path)]
        } else if goes_wrong {
            vec![step_failed(&path, true)]
        } else {
            vec![step_done(&path, false)]
        };
        self.apply_and_replay(events);
    }

    fn simulate_step_end(&mut self, at: &LocatedStep<'_>, is_under_way: bool, goes_wrong: bool) {
        let path = at.path.to_string();
        let row = &self.run.steps[&at.path];
        let counted = row.attempts - row.attempts_before_resume.min(row.attempts);
        let last =
            self.run.unwind.is_some() || at.step.retry.is_final_attempt(counted, &tool_failure());
        let changed = self.dice.below(4) > 0;
        // If the result was lost, the effect is checked, which may be inconclusive.
        let asked = !is_under_way || row.status != StepStatus::Started;
        let event = if asked && self.dice.one_in(2) {
            if goes_wrong { super::step_doubted(&path) } else { super::step_disproved(&path) }
        } else if goes_wrong {
            step_failed(&path, last)
        } else {
            step_done(&path, changed)
        };
        self.apply_and_replay(vec![event]);
    }

    fn simulate_expansion(&mut self, at: &LocatedStep<'_>, goes_wrong: bool) {
        let path = at.path.to_string();
        let event = if goes_wrong {
            step_failed(&path, true)
        } else if at.step.when.is_some() && self.dice.one_in(3) {
            RunEvent::StepSkipped { step: at.path.clone() }
        } else if is_loop(at.step) {
            let all = ["m1", "m2", "m3", "m4"];
            foreach_started(&path, &all[..self.dice.below(5)])
        } else {
            call_started(&path)
        };
        self.apply_and_replay(vec![event]);
    }

    fn simulate_entry_start(&mut self, key: &EntryKey, last: bool, goes_wrong: bool) {
        let event = match (goes_wrong, self.dice.below(4)) {
            (true, 0) => {
                RunEvent::EntryDoubted { entry: key.clone(), why: "it is silent".to_owned() }
            }
            (true, _) => entry_failed(key.clone(), last),
            (false, 0) => {
                RunEvent::EntrySkipped { entry: key.clone(), why: "`when` is false".to_owned() }
            }
            (false, _) => entry_started(&self.run, key.clone()),
        };
        self.apply_and_replay(vec![event]);
    }
}

/// Applies an arbitrary record to a copy of the run. It must be rejected without a change, or leave a state that
/// `next_work` can handle.
fn try_arbitrary_event(life: &mut RunSimulation<'_>) {
    let paths: Vec<_> = life.run.steps.keys().map(ToString::to_string).collect();
    let path = if paths.is_empty() {
        "s1".to_owned()
    } else {
        paths[life.dice.below(paths.len())].clone()
    };
    if life.run.plan.step(&step_path(&path)).is_none() {
        return;
    }
    let wrong = [
        step_done(&path, true),
        step_failed(&path, false),
        super::step_disproved(&path),
        RunEvent::Verified,
        RunEvent::RunFinished { outcome: Outcome::Succeeded, failure: None },
        entry_done(super::entry_key(&path, CleanupList::Undo, 0)),
        super::run_parked(),
        step_started(&life.run, &path),
    ];
    let event = &wrong[life.dice.below(wrong.len())];
    let mut other = life.run.clone();
    if apply(&mut other, event, Time(life.now)).is_err() {
        assert_eq!(other, life.run, "what is refused changes nothing");
    }
    let _todos = next_work(&other, &BTreeSet::new());
}

fn simulate_run(seed: u64) -> (Outcome, usize) {
    let mut dice = PlaybookRng(seed);
    let run = random_run(&mut dice);
    let trouble = 2 + dice.below(12);
    let mut life = RunSimulation {
        replayed: run.clone(),
        run,
        dice: &mut dice,
        under_way: ActionsInProgress::new(),
        checked: BTreeSet::new(),
        now: 0,
        undone: Vec::new(),
        log: vec![format!("seed {seed}")],
        trouble,
    };
    for _ in 0..5000 {
        if !life.simulate_random_event() {
            let outcome = life.run.finished.as_ref().unwrap().0;
            return (outcome, life.log.len());
        }
        if life.dice.one_in(4) {
            try_arbitrary_event(&mut life);
        }
    }
    panic!("no end: {}\n{}", life.run.plan.text, life.log.join("\n"));
}

/// Covers requirements A1, A2, A3, A6, E22, E23 (tests/README.md).
#[test]
fn random_runs_keep_invariants_and_finish() {
    let mut ends: BTreeMap<Outcome, usize> = BTreeMap::new();
    let mut records = 0;
    for seed in 0..600 {
        let (outcome, count) = simulate_run(seed);
        *ends.entry(outcome).or_default() += 1;
        records += count;
    }
    println!("{records} records, ends: {ends:?}");
    for outcome in Outcome::ALL {
        assert!(ends.get(&outcome).is_some_and(|count| *count >= 5), "{outcome:?}: {ends:?}");
    }
}

/// Checks the same invariants with seeds from `QUORATE_TEST_SEED`.
#[test]
fn fresh_seeds_keep_run_invariants() {
    let fresh = crate::test_seed::seed().wrapping_mul(0x9E37_79B9_7F4A_7C15);
    println!("fresh seed: {fresh}");
    for n in 0..100 {
        simulate_run(fresh.wrapping_add(n));
    }
}

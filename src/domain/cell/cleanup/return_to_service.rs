//! Returns a repaired node to service.
//!
//! A run that leaves its node cordoned or tainted schedules a follow-up. Once the node has been healthy for the
//! response's `return_to_service`, the follow-up removes the marks that carry the run's name. It holds no lock and no
//! concurrency slot.

use std::{collections::BTreeSet, time::Duration};

use super::RunCleaner;
use crate::{
    base::{
        id::{EtcdId, NodeName},
        time::Time,
    },
    cell::Cell,
    host::machines::OUT_OF_SERVICE_TAINT,
    journal::record::{FollowUp, FollowUpKind, FollowUpReport, Record},
    node::verdict::NodeState,
    rules::{
        action::{ActionSpec, Call, ErrorKind, Failure, Role},
        expr::Value,
        playbook::model::StepKind,
    },
    run::{
        event::{CleanupList, Outcome, RunEvent, RunRecord},
        path::Path,
        state::{Run, StepRun, StepStatus},
    },
    safety::ActionHistory,
};

/// How long the Kubernetes watch may take to show a run's last changes to a node.
const WATCH_DELAY_MAX: Duration = Duration::from_secs(5);

/// A cordon or taint that a run may have left on a node.
struct Mark<'r> {
    step_run: &'r StepRun,
    /// The action that removes it.
    removal: &'r ActionSpec,
}

impl Mark<'_> {
    fn taint_key(&self) -> Option<&str> {
        self.step_run.args["key"].as_str()
    }

    fn is_on(&self, state: &NodeState) -> bool {
        match self.taint_key() {
            Some(key) => state.node.taints.iter().any(|taint| &*taint.key == key),
            None => state.node.cordoned,
        }
    }
}

impl Cell {
    /// The cordons and taints that the run has set and not removed, last first.
    fn remaining_marks<'r>(&'r self, run: &'r Run) -> Vec<Mark<'r>> {
        let catalogue = &self.setup.catalogue;
        let spec_of = |path: &Path| {
            let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
            catalogue.get(call.action.as_str())
        };
        let has_acted = |step_run: &StepRun| match step_run.status {
            StepStatus::Done { changed, .. } => changed,
            StepStatus::Started | StepStatus::Failed { .. } | StepStatus::Doubted { .. } => {
                step_run.started
            }
            StepStatus::Skipped | StepStatus::Disproved => false,
        };
        let marks = run.steps.iter().filter(|(_, step_run)| has_acted(step_run)).filter_map(
            |(path, step_run)| {
                let spec = spec_of(path)
                    .filter(|it| matches!(it.role, Some(Role::Cordon | Role::Taint)))?;
                let removal = catalogue.get(spec.undo?)?;
                let mut entries = run.cleanup_entries.iter().filter(|(key, _)| key.step == *path);
                let mut later = run.steps.iter().filter(|(_, it)| it.order > step_run.order);
                let is_removed = entries.any(|(_, entry)| entry.output().is_some())
                    || later.any(|(path, step)| {
                        step.output().is_some()
                            && step.args["key"] == step_run.args["key"]
                            && spec_of(path).is_some_and(|it| it.name == removal.name)
                    });
                (!is_removed).then_some(Mark { step_run, removal })
            },
        );
        let mut marks: Vec<_> = marks.collect();
        marks.sort_by_key(|mark| std::cmp::Reverse(mark.step_run.order));
        marks
    }

    /// The node of a run whose response returns nodes to service, and how long it must be healthy first.
    fn returning_node<'r>(&self, run: &'r Run) -> Option<(&'r NodeName, Duration)> {
        let (response, subject) = self
            .run_response_and_subject(run)
            .filter(|_| run.plan.scope.returns_node_to_service)?;
        let (node, _) = run.plan.nodes.get_key_value(subject.node()?)?;
        Some((node, response.return_to_service?))
    }

    /// When the run's node returns to service if it stays healthy. `None` while it is not healthy.
    fn return_time(&self, run: &Run, now: Time) -> Option<Time> {
        let (node, period) = self.returning_node(run)?;
        let since = self.node(node.as_str())?.healthy_since?;
        let (response, subject) = self.run_response_and_subject(run)?;
        (!self.is_fault_confirmed(response, &subject, None, now)).then(|| since.after(period))
    }

    fn runs_awaiting_return(&self) -> impl Iterator<Item = &Run> {
        let follow_ups = self.state.follow_ups.iter();
        let returns = follow_ups.filter(|one| one.kind == FollowUpKind::ReturnToService);
        returns.filter_map(|one| self.state.runs.get(&one.run))
    }

    /// The nodes whose cordon quorate will lift. Such a cordon does not exclude a node from repairs.
    pub(in crate::cell) fn nodes_with_own_cordon(&self) -> BTreeSet<NodeName> {
        let runs = self.runs_awaiting_return();
        let cordoning =
            runs.filter(|run| self.remaining_marks(run).iter().any(|it| it.taint_key().is_none()));
        cordoning.filter_map(|run| Some(self.returning_node(run)?.0.clone())).collect()
    }

    /// When quorate will return this node to service. `None` if it will not, and `Some(None)` until the node is
    /// healthy.
    pub fn planned_return(&self, node: &str, now: Time) -> Option<Option<Time>> {
        let mut runs = self.runs_awaiting_return();
        let run = runs
            .find(|run| self.returning_node(run).is_some_and(|(name, _)| name.as_str() == node))?;
        Some(self.return_time(run, now))
    }

    /// Whether a failed run's rollback keeps this cordon, because the node is still broken or was rebooted in vain.
    pub(in crate::cell) fn keeps_cordon(&self, run: &Run, step: &Path, list: CleanupList) -> bool {
        let is_cordon = run.plan.step(step).is_some_and(|step| {
            matches!(&step.kind, StepKind::Action(call) if self.role_of(call) == Some(Role::Cordon))
        });
        let has_failed = run.unwind.as_ref().is_some_and(|it| it.outcome != Outcome::Cancelled);
        let node = self.returning_node(run).and_then(|(node, _)| self.node(node.as_str()));
        let is_broken = |node: &NodeState| {
            node.needs_repair()
                || (node.healthy_since.is_none()
                    && ActionHistory::of(run, &self.setup.catalogue).has_attempted(Role::Reboot))
        };
        is_cordon && list == CleanupList::Undo && has_failed && node.is_some_and(is_broken)
    }

    /// The calls that remove a run's marks from its node. The out-of-service taint stays until the pods are gone.
    fn return_calls(&self, run: &Run, state: &NodeState, now: Time) -> Vec<Call> {
        let wait = self.setup.catalogue.values().find(|it| it.role == Some(Role::AwaitPodsGone));
        let mut calls = Vec::new();
        for mark in self.remaining_marks(run).iter().filter(|mark| mark.is_on(state)) {
            let wait = wait.filter(|_| mark.taint_key() == Some(OUT_OF_SERVICE_TAINT));
            calls.extend(wait.into_iter().chain([mark.removal]).map(|spec| {
                let args = spec.args.iter().filter_map(|arg| {
                    Some((
                        arg.name.to_owned(),
                        Value::from_json(mark.step_run.args.get(arg.name)?)?,
                    ))
                });
                Call::new(spec.name.to_owned(), args.collect(), run.id, now)
            }));
        }
        calls
    }
}

impl RunCleaner<'_> {
    /// Schedules the return of the node that a run leaves out of service. An operator's drain stays in force, and so
    /// does the cordon of a node that is being replaced.
    pub(in crate::cell) fn schedule_return_to_service(&mut self, run: &Run, outcome: Outcome) {
        let cell = &self.draft.cell;
        if cell.returning_node(run).is_none() || cell.remaining_marks(run).is_empty() {
            return;
        }
        let is_meant_to_stay = cell.plan_has_role(&run.plan, Role::DeleteNode)
            || (run.incident.is_none() && !cell.plan_has_role(&run.plan, Role::AwaitPodsGone));
        if is_meant_to_stay && outcome == Outcome::Succeeded {
            return;
        }
        let (kind, from) = (FollowUpKind::ReturnToService, self.draft.now);
        let cluster_id = EtcdId::default();
        let follow_up = FollowUp { run: run.id, kind, from, until: from, cluster_id };
        self.draft.apply_record(Record::FollowUpSet(follow_up));
    }

    /// Removes the marks once the node is due. The follow-up ends if they are gone, so that a later cordon by an
    /// operator is never taken for the run's.
    pub(super) fn advance_return_to_service(&mut self, follow_up: FollowUp) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let is_node_probe_current = cell.last_kubernetes_observation().is_some_and(|probe| {
            probe.began >= follow_up.from.after(WATCH_DELAY_MAX)
                && probe.nodes.as_ref().is_some_and(|nodes| nodes.read_error.is_none())
        });
        let Some(run) = cell.state.runs.get(&follow_up.run).filter(|_| is_node_probe_current)
        else {
            return;
        };
        let node = cell.returning_node(run).map(|(node, _)| node.as_str());
        let node = node.filter(|node| cell.node_replaced_reason(&run.plan, node).is_none());
        let state = node.and_then(|node| cell.node(node));
        let calls = state.map_or_default(|state| cell.return_calls(run, state, now));
        if calls.is_empty() {
            let text = format!("quorate no longer tracks the node of {}.", run.id.short());
            let (run, kind) = (follow_up.run, follow_up.kind);
            let report = FollowUpReport { run, kind, is_healthy: true, ended: true, text };
            self.draft.apply_record(Record::FollowUpReported(report));
        } else if cell.return_time(run, now).is_some_and(|at| at <= now)
            && state.is_some_and(|state| !state.is_claimed_by_others())
        {
            self.request_mark_removal(follow_up, calls);
        }
    }

    /// Ends the parked node repairs that have nothing left to do: the node is healthy again, or no longer exists.
    pub(in crate::cell) fn end_outdated_node_runs(&mut self) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        if cell.is_paused_or_in_maintenance(now) {
            return;
        }
        let parked = cell.state.open_runs().filter(|run| run.parked.is_some());
        let ended = parked.filter_map(|run| {
            let only_node = run.plan.nodes.keys().next().filter(|node| {
                run.plan.nodes.len() == 1
                    && cell.is_node_deleted(node.as_str())
                    && !cell.may_have_removed_node(run)
            });
            let node = cell.returning_node(run).map(|(node, _)| node).or(only_node)?;
            let is_due = cell.return_time(run, now).is_some_and(|at| at <= now);
            let why = cell
                .node_replaced_reason(&run.plan, node.as_str())
                .or_else(|| is_due.then(|| format!("{node} is healthy again")))?;
            let cause = &run.parked.as_ref()?.why;
            let message = format!("quorate ended the run, because {why}. It had parked: {cause}");
            let failure = Failure::new(ErrorKind::Unavailable, message);
            let is_in_doubt = run.unwind.is_some()
                || run
                    .steps
                    .values()
                    .any(|step_run| matches!(step_run.status, StepStatus::Doubted { .. }));
            let can_roll_back = run.point_of_no_return.is_none();
            let outcome =
                if is_in_doubt || can_roll_back { Outcome::Abandoned } else { Outcome::Failed };
            let event = RunEvent::UnwindStarted {
                outcome,
                failure,
                undo: can_roll_back,
                stop: None,
                abandoned: None,
            };
            Some(Record::Run(RunRecord { run: run.id, event }))
        });
        for record in ended.collect::<Vec<_>>() {
            self.draft.apply_record(record);
        }
    }
}

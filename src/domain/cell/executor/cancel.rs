//! Cancels a run before its point of no return when it is no longer needed or allowed.

use std::time::Duration;

use super::{InFlightCall, MadeProgress, RunExecutor};
use crate::{
    api_server::verdict::ApiServerVerdict,
    base::{
        id::{NodeName, RunId},
        text,
    },
    cell::{
        Cell, CellDraft,
        admit::{
            guards::pause_message,
            queue::{RepairPriority, RunRequest, Waiter},
        },
        effect::{CallKey, CallSite, Effect},
        respond::{preemption::touches_etcd, quarantine::inhibition_reason},
    },
    etcd::probe::observation::Observation,
    inventory::Mode,
    node::conditions::Remedy,
    rules::{
        action::{ChangeScope, ErrorKind, Failure, Role},
        playbook::{model::DestructionLevel, reads::steps_read},
        response::RepairComponent,
        vocabulary::ALERT_VARIABLE,
    },
    run::{
        event::{Outcome, RunEvent},
        next,
        state::{Run, StepRun, StepStatus},
        stop,
    },
    safety::ActionHistory,
};

/// How long a quorum repair waits for the rollback of a run that does not touch etcd.
const ROLLBACK_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long an approved or manual run may wait in the queue.
const QUEUE_WAIT_MAX: Duration = Duration::from_hours(1);
/// The most runs that the reply to a pause describes.
const DESCRIBED_RUNS_MAX: usize = 5;
const PREEMPTED_MESSAGE: &str = "A more urgent incident in this cluster takes priority.";

/// Whether a call of this run may have changed anything.
fn may_have_made_changes(run: &Run) -> bool {
    let changed = |step_run: &StepRun| match &step_run.status {
        StepStatus::Done { changed, .. } => *changed,
        StepStatus::Started | StepStatus::Failed { .. } | StepStatus::Doubted { .. } => {
            step_run.started
        }
        StepStatus::Skipped | StepStatus::Disproved => false,
    };
    run.non_notification_steps().any(changed)
}

/// Whether a run is an active rebuild that can still be cancelled, as it must be if a majority returns.
pub(super) fn is_cancellable_rebuild(run: &Run) -> bool {
    let can_roll_back = run.is_active() && run.point_of_no_return.is_none() && run.unwind.is_none();
    can_roll_back && run.plan.destroys == DestructionLevel::Data
}

const MAJORITY_RETURNED_MESSAGE: &str =
    "A majority of the voters is running again, so no rebuild is needed.";

const OTHER_CLUSTER_MESSAGE: &str = "These members run a cluster that accepts writes, perhaps after a manual repair, so quorate does not stop them.";

impl Cell {
    /// Whether a run of last resort, such as a node removal, has already called an external service, such
    /// as the URL that replaces the machine. Later changes to the node then result from that call, and are no reason to
    /// cancel the run.
    pub(in crate::cell) fn has_called_external_service(&self, run: &Run) -> bool {
        self.subject_of_run(run).is_last_resort(&run.plan)
            && run.has_changed(|what| what == ChangeScope::Service)
    }

    /// Whether a run may itself have caused the deletion of its node. It cannot if it has only marked, drained, rebooted
    /// or switched that node.
    pub(in crate::cell) fn may_have_removed_node(&self, run: &Run) -> bool {
        run.has_called(|action, changes| {
            let keeps_node = self.setup.catalogue.get(action).is_some_and(|spec| {
                let is_on_node = spec.args.iter().any(|arg| arg.name == "node");
                spec.role.is_some_and(Role::controls_power)
                    || (is_on_node && spec.role != Some(Role::DeleteNode))
            });
            changes.affects_cluster() && !keeps_node
        })
    }

    /// Describes what a pause does to the open runs.
    pub fn describe_pause_effect(&self) -> Option<String> {
        let runs = self.state.open_runs().filter(|run| run.is_active() && run.unwind.is_none());
        let more = runs.clone().count().saturating_sub(DESCRIBED_RUNS_MAX);
        let mut lines: Vec<_> =
            runs.take(DESCRIBED_RUNS_MAX).map(|run| self.pause_effect_on(run)).collect();
        lines.extend(
            (more > 0)
                .then(|| format!("`quorate runs` lists {}.", text::count(more, "more open run"))),
        );
        (!lines.is_empty()).then(|| lines.join(" "))
    }

    /// Describes what a pause does to a run. Must agree with `why_run_is_unwanted` and `check_run_still_allowed`.
    fn pause_effect_on(&self, run: &Run) -> String {
        let name = format!("{} ({})", run.plan.playbook, run.id.short());
        if run.point_of_no_return.is_some() {
            return format!("{name} is past its point of no return, so it continues.");
        }
        let is_kubernetes_repair = self.subject_of_run(run).about.is_repaired_through_kubernetes();
        let is_non_destructive =
            !is_kubernetes_repair && run.plan.destroys == DestructionLevel::Nothing;
        let continues = if is_kubernetes_repair {
            self.has_called_external_service(run)
        } else {
            let is_read_only = run.plan.is_routine() && !run.plan.is_scheduled_upkeep();
            is_non_destructive && (is_read_only || run.has_changed(ChangeScope::affects_cluster))
        };
        if continues || self.state.is_diagnostic(run) {
            format!("{name} continues during the pause. You can stop it separately.")
        } else if run.is_awaiting_approval() {
            format!("The pause cancels {name}, and withdraws its request.")
        } else if is_non_destructive {
            format!("The pause cancels {name} before it changes the cluster.")
        } else {
            format!("The pause cancels {name} and rolls it back.")
        }
    }
}

impl CellDraft {
    /// Cancels the runs that the last etcd probe shows to be needless or in the way.
    pub(in crate::cell) fn cancel_needless_runs(&mut self) {
        self.withdraw_outdated_requests();
        for id in self.active_run_ids() {
            // A diagnostic holds no lock and changes nothing, so it may finish.
            let state = &self.cell.state;
            if !state.runs.get(&id).is_some_and(|run| state.is_diagnostic(run)) {
                self.executor(id).cancel_if_recovered_or_preempted();
            }
        }
        let work = self
            .cell
            .state
            .most_important_open_run()
            .and_then(|run| self.cell.in_flight.runs.get(&run.id));
        self.cell.probes.cancel_streak = work.map_or(0, |work| work.cancel_streak);
    }
}

impl RunExecutor<'_> {
    /// Cancels a rebuild (see [`is_cancellable_rebuild`]) if the probe shows a live majority, or a cluster that accepts
    /// writes, even one that quorate does not trust. Returns whether the run was cancelled.
    pub(super) fn cancel_if_majority_or_other_cluster_runs(
        &mut self,
        run: RunId,
        probe: &Observation,
    ) -> bool {
        if self.active_run().is_some_and(|run| run.plan.is_roll_back()) {
            return false; // It is meant to stop a majority.
        }
        let is_untrusted_cluster_serving =
            probe.evidence.quorum_read.is_some() && probe.judgement.is_unknown();
        let why = if probe.judgement.is_majority_alive() {
            Some(MAJORITY_RETURNED_MESSAGE)
        } else {
            is_untrusted_cluster_serving.then_some(OTHER_CLUSTER_MESSAGE)
        };
        why.inspect(|why| self.cancel(run, why)).is_some()
    }

    /// The cause of a cancellation when the subject is up and the response no longer confirms its fault. Most etcd
    /// responses apply while there is a quorum, and can also stop applying because the cluster got worse.
    fn why_repair_is_needless(&self, run: &Run) -> String {
        let cell = &self.draft.cell;
        let run_subject = cell.subject_of_run(run);
        let is_etcd_repair_with_quorum = run_subject.about == RepairComponent::Etcd
            && run_subject.response.is_some_and(|response| !cell.repairs_quorum(response));
        if !is_etcd_repair_with_quorum {
            return run_subject.component().recovery_message().to_owned();
        }
        let (verdict, reason) = run_subject.component().verdict(cell, &run_subject.subject);
        format!(
            "The conditions for this repair no longer held. The verdict was {verdict}: {}",
            text::sentence(&reason)
        )
    }

    /// Cancels a run before its point of no return if two consecutive probes show that its subject has recovered, or
    /// that another response takes priority.
    ///
    /// A rebuild is cancelled at once if the live voters and those that it stopped are a majority, because the run
    /// itself then prevents a quorum.
    fn cancel_if_recovered_or_preempted(&mut self) {
        let Some(run) = self.active_run() else { return };
        // Do not cancel a non-destructive run that has made a change, since that change may be what caused the recovery.
        let may_have_caused_recovery =
            run.plan.destroys == DestructionLevel::Nothing && may_have_made_changes(run);
        let can_roll_back = run.point_of_no_return.is_none() && run.unwind.is_none();
        let is_cancellable = can_roll_back && !may_have_caused_recovery;
        let (id, incident) = (run.id, run.incident);
        let probe = self.draft.cell.last_observation();
        let is_majority_alive = probe.is_some_and(|probe| probe.judgement.is_majority_alive());
        if is_cancellable_rebuild(run) && run.plan.is_roll_back() {
            return self.cancel_roll_back_without_quorum();
        }
        if is_cancellable_rebuild(run) && !run.quiesced.is_empty() && is_majority_alive {
            self.cancel(id, MAJORITY_RETURNED_MESSAGE);
            return;
        }
        // If a member's data has reappeared, as when a volume is mounted again, the member could start, but the run
        // keeps it stopped. Cancel a rebuild that still awaits approval, so that the member can start.
        let mut members = probe.into_iter().flat_map(|probe| &probe.judgement.members);
        let member_with_data_back =
            members.find(|(_, state)| state.has_data_reappeared).map(|(name, _)| name.clone());
        if let Some(name) = member_with_data_back
            .filter(|_| is_cancellable_rebuild(run) && run.is_awaiting_approval())
        {
            self.cancel(
                id,
                &format!("The data of {name} is available again, so the rebuild is cancelled."),
            );
            return;
        }
        if can_roll_back && run.plan.is_routine() {
            if self.draft.cell.is_control_plane_needed(self.draft.now) {
                let why =
                    "A repair takes priority. If this playbook is scheduled, it runs again later.";
                self.cancel(id, why);
            } else if let Some(why) = self.draft.cell.missed_window_reason(run, self.draft.now) {
                self.cancel(id, &why);
            }
            return;
        }
        let run_subject = self.draft.cell.subject_of_run(run);
        let component = run_subject.component();
        let has_recovered = component.has_recovered(&self.draft.cell, None, &run_subject.subject)
            && !self.is_fault_still_confirmed(id, None);
        // A manual run has no incident, so it is never inhibited.
        let response_name =
            incident.and_then(|id| Some(&self.draft.incident(id)?.subject.response));
        let is_inhibited = response_name.is_some_and(|response| {
            inhibition_reason(&self.draft.cell, response, self.draft.now).is_some()
        });
        let why = match (is_cancellable, is_inhibited, has_recovered) {
            (true, true, _) => Some(PREEMPTED_MESSAGE.to_owned()),
            (true, false, true) => Some(self.why_repair_is_needless(run)),
            _ if can_roll_back && self.is_upkeep_blocking_quorum_repair(run) => {
                Some(PREEMPTED_MESSAGE.to_owned())
            }
            _ if can_roll_back => self
                .why_kubernetes_run_ends(run)
                .or_else(|| self.why_request_must_yield(run))
                .or_else(|| self.why_preempted(run))
                .or_else(|| self.why_alert_is_outdated(run)),
            _ => None,
        };
        let cancel_streak = &mut self.work.cancel_streak;
        *cancel_streak = if why.is_some() { *cancel_streak + 1 } else { 0 };
        if let Some(why) = why.filter(|_| *cancel_streak >= 2) {
            self.cancel(id, &why);
        }
    }

    /// Cancels a roll-back that has stopped no member, once two consecutive probes show that quorum is lost. It could
    /// not proceed, and would hold up the repair.
    fn cancel_roll_back_without_quorum(&mut self) {
        let probe = self.draft.cell.last_observation();
        let is_in_the_way = self.active_run().is_some_and(|run| run.quiesced.is_empty())
            && probe.is_some_and(|probe| probe.judgement.lacks_quorum());
        self.work.cancel_streak = if is_in_the_way { self.work.cancel_streak + 1 } else { 0 };
        if self.work.cancel_streak >= 2 {
            self.cancel(self.run, "etcd has lost quorum, which a roll-back needs.");
        }
    }

    /// Why a run whose playbook reads the variable `alert` must not make its first change: that alert no longer fires,
    /// and another one keeps the incident open. The run would otherwise act on whatever the old alert's labels name. If
    /// no alert fires, a new run would get no better one, so the response's confirmation decides.
    pub(super) fn why_alert_is_outdated(&self, run: &Run) -> Option<String> {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let labels = run.plan.alert.as_ref()?.labels();
        let run_subject = cell.subject_of_run(run);
        let response = run_subject.response?;
        let signals = cell.signals.signals(&run_subject.subject, response, now);
        let is_outdated = signals.iter().any(|signal| signal.firing > 0)
            && !cell.signals.is_firing(&run_subject.subject, response, labels, now)
            && !run.has_changed(ChangeScope::affects_cluster)
            && steps_read(&run.plan.steps, ALERT_VARIABLE);
        is_outdated.then(|| {
            format!(
                "The playbook reads the alert {labels}, which has resolved or is silenced. The next run uses an \
                 alert that is firing."
            )
        })
    }

    /// Why the run must be cancelled in favour of a quorum repair. `None` for a run that is joining a member: it cannot
    /// roll back without a quorum, so `end_run_blocking_quorum_repair` abandons it instead.
    fn why_preempted(&self, run: &Run) -> Option<String> {
        let is_joining_member = self
            .draft
            .cell
            .last_observation()
            .is_some_and(|probe| self.draft.cell.affects_only_non_voters(run, probe));
        self.draft.cell.preemption_reason(run, self.draft.now).filter(|_| !is_joining_member)
    }

    /// Fails the next cleanup entry of a rollback that has kept a quorum repair waiting for `ROLLBACK_WAIT_MAX`.
    /// Applies only to runs that do not touch etcd.
    pub(super) fn cut_rollback_short(&mut self, run: &Run) -> MadeProgress {
        if run.unwind.is_none()
            || !self.draft.cell.blocks_quorum_repair(run)
            || touches_etcd(&self.draft.cell, run)
        {
            return false;
        }
        let Some(why) = self.draft.cell.preemption_reason(run, self.draft.now) else {
            return false;
        };
        let since = *self.work.preempted_at.get_or_insert(self.draft.now);
        if !self.is_due_else_schedule(since.after(ROLLBACK_WAIT_MAX)) {
            return false;
        }
        let todos = next::next_work(run, &self.work.checked_iterations);
        let Some(entry) = todos.iter().find_map(|todo| todo.entry().cloned()) else { return false };
        let place = CallSite::Entry(entry.clone());
        if matches!(self.work.calls.remove(&place), Some(InFlightCall::Acting)) {
            self.draft.effects.push(Effect::InterruptCall(CallKey { run: run.id, place }));
        }
        let message = format!("The rollback was cut short. {why}");
        let failure = Failure::new(ErrorKind::Timeout, message);
        self.record_run_event(run.id, RunEvent::EntryFailed { entry, failure, last: true });
        true
    }

    /// Whether quorum was lost during a run that only maintains etcd's database, such as a defragmentation. Such a run
    /// cannot restore quorum, so it must yield even if an operator started it.
    fn is_upkeep_blocking_quorum_repair(&self, run: &Run) -> bool {
        run.has_changed(|what| what == ChangeScope::Store)
            && !run.has_changed(|what| what.affects_cluster() && what != ChangeScope::Store)
            && self
                .draft
                .cell
                .last_observation()
                .is_some_and(|probe| probe.judgement.lacks_quorum())
    }

    /// Why a run that has only requested approval must yield to a more urgent repair of the same subject. It requests
    /// approval again later. A node repair that always needs approval, such as a drain, also yields to one that may not
    /// need any, such as a kubelet restart.
    fn why_request_must_yield(&self, run: &Run) -> Option<String> {
        if !run.awaits_approval_before_changes() || run.incident.is_none() {
            return None;
        }
        let own_request = self.draft.cell.request_of_run(run);
        let is_node_repair = own_request.priority == RepairPriority::Nodes;
        // A lost quorum is left to `why_preempted`, which knows the runs that must not yield to it.
        self.name_blocked_repair(run, |other| {
            other.priority != RepairPriority::Quorum
                && (other.priority < own_request.priority.max(RepairPriority::ControlPlane)
                    || (other.priority == own_request.priority
                        && other.impact < own_request.impact)
                    || (is_node_repair
                        && other.priority == own_request.priority
                        && own_request.always_asks
                        && !other.always_asks))
        })
    }

    /// A sentence that names a queued repair which `run` keeps waiting, and for which `is_more_urgent` holds.
    fn name_blocked_repair(
        &self,
        run: &Run,
        is_more_urgent: impl Fn(&RunRequest) -> bool,
    ) -> Option<String> {
        let cell = &self.draft.cell;
        let (waiter, request) = cell.queued_requests().find(|(waiter, other)| {
            *waiter != Waiter::Run(run.id)
                && is_more_urgent(other)
                && cell.is_blocked_by(other, run)
        })?;
        Some(format!(
            "The response {} takes priority ({}).",
            request.subject.response,
            waiter.short()
        ))
    }

    /// Why a run that repairs nodes or API servers must be cancelled, for example because etcd has lost quorum. This
    /// can apply even to a manual run, or to one that has already made changes.
    fn why_kubernetes_run_ends(&self, run: &Run) -> Option<String> {
        let run_subject = Some(self.draft.cell.subject_of_run(run))
            .filter(|run_subject| run_subject.about.is_repaired_through_kubernetes())?;
        let is_api_down = self
            .draft
            .cell
            .last_kubernetes_observation()
            .is_some_and(|seen| seen.servers.verdict == ApiServerVerdict::Down);
        if self.draft.cell.last_observation().is_some_and(|probe| probe.judgement.lacks_quorum())
            || ((is_api_down || self.draft.cell.write_refusal_reason().is_some())
                && run_subject.about != RepairComponent::Api)
        {
            return Some(PREEMPTED_MESSAGE.to_owned()); // The run could not finish, and would block the more urgent repair.
        }
        let is_last_resort = run_subject.is_last_resort(&run.plan);
        if run.is_awaiting_approval() && run.incident.is_some() && !may_have_made_changes(run) {
            return None;
        }
        if self.draft.cell.has_called_external_service(run) {
            return None;
        }
        let is_draining =
            is_last_resort && run_subject.about == RepairComponent::Node && run.approval.is_some();
        let why_drain_must_stop = || {
            self.guard_objections(run, /* omit_accepted */ true).or_else(|| {
                self.name_blocked_repair(run, |other| other.priority < RepairPriority::Nodes)
            })
        };
        self.why_run_is_unwanted(run).or_else(|| is_draining.then(why_drain_must_stop)?)
    }

    /// Why a Kubernetes run or a destructive run is no longer wanted, even if it was approved: the cluster is paused or
    /// in `observe` mode, or the node to remove has recovered. Only a manual run drains a healthy node.
    pub(super) fn why_run_is_unwanted(&self, run: &Run) -> Option<String> {
        let run_subject = self.draft.cell.subject_of_run(run);
        if !run_subject.about.is_repaired_through_kubernetes()
            && run.plan.destroys == DestructionLevel::Nothing
        {
            return None;
        }
        let has_node_recovered = run_subject.about == RepairComponent::Node
            && run_subject.is_last_resort(&run.plan)
            && (run.incident.is_some() || run.plan.steps.iter().any(|step| step.irreversible))
            && run_subject.component().has_recovered(&self.draft.cell, None, &run_subject.subject)
            && !self.has_node_problem(run);
        self.why_paused_or_observing(run).or_else(|| {
            has_node_recovered.then(|| run_subject.component().recovery_message().to_owned())
        })
    }

    /// Whether the run's node still needs it although it may be ready: the run's response confirms a problem, or the
    /// machine must be replaced.
    fn has_node_problem(&self, run: &Run) -> bool {
        if run.incident.is_some() {
            return self.is_fault_still_confirmed(run.id, None);
        }
        let mut nodes =
            run.plan.nodes.keys().filter_map(|name| self.draft.cell.node(name.as_str()));
        nodes.any(|state| state.remedy() == Remedy::Replace)
    }

    pub(super) fn why_paused_or_observing(&self, run: &Run) -> Option<String> {
        let overridden_pause = run
            .plan
            .manual_or_scheduled
            .as_ref()
            .and_then(|settings| settings.overridden_pause.as_ref());
        let pause = pause_message(&self.draft.cell, self.draft.now, overridden_pause);
        let is_observe_mode = self.draft.cell.inventory().mode == Mode::Observe;
        pause
            .or_else(|| is_observe_mode.then(|| "The cluster is now in `observe` mode.".to_owned()))
    }

    /// Ends a run whose node was deleted, unless the run may have caused that and be waiting for the replacement. A node
    /// that was replaced by another with the same name ends only a run that has changed nothing for good.
    pub(in crate::cell) fn end_if_node_gone(&mut self) {
        let Some(run) = self.active_run().filter(|run| run.unwind.is_none()) else { return };
        let (cell, id) = (&self.draft.cell, run.id);
        let can_roll_back = run.point_of_no_return.is_none();
        let is_uncommitted = can_roll_back && !cell.has_called_external_service(run);
        let mut names = run.plan.nodes.keys().map(NodeName::as_str).filter(|name| {
            is_uncommitted || (cell.is_node_deleted(name) && !cell.may_have_removed_node(run))
        });
        let Some(why) = names.find_map(|name| cell.node_replaced_reason(&run.plan, name)) else {
            return;
        };
        let is_off = ActionHistory::of(run, &cell.setup.catalogue).may_have_left_host_off();
        let note = if is_off { " Its machine may still be off." } else { "" };
        let message = format!("The repair no longer applies: {why}.{note}");
        if can_roll_back {
            return self.cancel(id, &message);
        }
        let (outcome, failure) = (Outcome::Failed, Failure::new(ErrorKind::NotFound, message));
        let event =
            RunEvent::UnwindStarted { outcome, failure, undo: false, stop: None, abandoned: None };
        self.record_run_event(id, event);
    }

    /// Cancels a run that has been in the queue for `QUEUE_WAIT_MAX`, so that an old approval or command is not acted on.
    pub(super) fn cancel_if_queued_too_long(&mut self, run: &Run) -> MadeProgress {
        let has_waited_too_long = self.draft.cell.queue_entry(Waiter::Run(run.id)).is_some()
            && self.is_due_else_schedule(run.queued_since().after(QUEUE_WAIT_MAX));
        if has_waited_too_long {
            let waited = text::duration(QUEUE_WAIT_MAX);
            self.cancel(
                run.id,
                &format!("The run waited in the queue for {waited}, and changed nothing."),
            );
        }
        has_waited_too_long
    }

    /// Cancels a run for an operator.
    pub(in crate::cell) fn cancel_for_operator(&mut self, id: RunId, by: &str, reason: &str) {
        let mut reason = reason.to_owned();
        self.note_lasting_changes(id, &mut reason);
        self.record_run_event(id, stop::event(by, reason));
    }

    pub(in crate::cell) fn cancel(&mut self, id: RunId, reason: &str) {
        let failure = Failure::new(ErrorKind::RefusedByGuard, reason);
        self.record_rollback_start(id, Outcome::Cancelled, failure);
    }
}

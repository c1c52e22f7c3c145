//! Performs the action calls of runs.
//!
//! Unlike a probe, an action is never dropped on timeout. It enforces its own deadline, and returns only when
//! everything that it started has ended.

use std::{panic::AssertUnwindSafe, pin::pin, sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::EffectRunner;
use crate::{
    clock::Clock,
    effects::{call_cancel::CallCancelRegistration, cell_cancel::CellCancelTokens},
    report::transfers::Transfers,
    shell::event::EngineEvent,
};
use quorate_domain::{
    base::{
        id::RunId,
        time::{Time, format_duration},
    },
    cell::{
        Cell,
        effect::{ActionCallRequest, CallPhase},
        input::{ActionCallResult, ActionPhaseOutcome, Input},
    },
    rules::{
        action::{Call, ChangeScope, ErrorKind, Failure, InterruptedCallStatus},
        playbook::model::DestructionLevel,
    },
};
use quorate_targets::{Deadline, Target, dispatch::progress, epoch};

impl EffectRunner {
    /// The semaphores that limit an action, in the order in which they are acquired.
    ///
    /// Maintenance and repairs outside the control plane share half of the slots, so that they cannot block a repair of
    /// etcd. Their Kubernetes actions take no slot: a drain mostly waits, and the response's `concurrency` limits it.
    fn semaphores_for(&self, cell: &Cell, run: RunId, action: &str) -> Vec<Arc<Semaphore>> {
        let (slots, half) = (self.acting.clone(), self.chores.clone());
        let Some(run) = cell.state.runs.get(&run) else { return vec![slots] };
        if !run.plan.scope.locks.is_empty() && !run.plan.scope.includes_control_plane() {
            let spec = cell.setup.catalogue.get(action);
            let is_on_nodes = spec.is_some_and(|spec| spec.changes == ChangeScope::Nodes);
            return if is_on_nodes { Vec::new() } else { vec![half, slots] };
        }
        let is_chore = run.incident.is_none() && run.plan.destroys == DestructionLevel::Nothing;
        let is_down = cell.last_observation().is_some_and(|look| look.judgement.lacks_quorum());
        if is_chore && !is_down { vec![half, slots] } else { vec![slots] }
    }

    /// Spawns one call of a run. An action first waits for a concurrency slot, and its timeout starts after that.
    pub(super) fn spawn_call(
        &self,
        cell: &Cell,
        target: Arc<dyn Target>,
        wanted: ActionCallRequest,
        cell_cancel: &CellCancelTokens,
    ) {
        let ActionCallRequest { key, call, phase: what, timeout, begin_by, stale_at } = wanted;
        let (events, name, metrics) =
            (self.events.clone(), cell.name().clone(), self.metrics.clone());
        let (cut, transfers) = (self.call_cancels.register(&key), self.transfers.clone());
        let turn = ActionAdmission {
            semaphores: self.semaphores_for(cell, key.run, &call.action),
            stops: cell_cancel.looks.clone(),
            clock: self.clock.clone(),
            begin_by: begin_by.or(stale_at),
        };
        let cancel = match &what {
            CallPhase::Act(_) => cell_cancel.calls.clone(),
            // Read-only calls can be cancelled early at shutdown, because they are repeated after the restart.
            CallPhase::Before | CallPhase::Probe(_) => cell_cancel.looks.clone(),
        };
        let cluster = cell.inventory().clone();
        self.spawn_tracked(&self.calls, async move {
            let work = async {
                let prepared =
                    turn.stops.run_until_cancelled(epoch::prepare_cluster_for_run(&cluster)).await;
                if prepared == Some(false) && matches!(what, CallPhase::Act(_)) {
                    return ActionPhaseOutcome::NotStarted(
                        "the cluster was paused before the step started".into(),
                    );
                }
                if begin_by.is_some() {
                    // A point-of-no-return step must start by `begin_by`, after which the probe that allowed it is too
                    // old. Connecting to the host can be slow, so connect first and check that deadline afterwards.
                    let reach = AssertUnwindSafe(async { target.reach(&call).await });
                    tokio::time::timeout(HOST_CONNECT_WAIT, reach.catch_unwind()).await.ok();
                }
                let _permit = match &what {
                    CallPhase::Act(_) => match turn.acquire_permits().await {
                        Ok(permit) => permit,
                        Err(why) => return ActionPhaseOutcome::NotStarted(why.into()),
                    },
                    CallPhase::Before | CallPhase::Probe(_) => Vec::new(),
                };
                let clock = Instant::now();
                let (limit, is_urgent) = ((timeout, &cut), begin_by.is_some());
                let result =
                    perform_call(target.as_ref(), &call, &what, limit, is_urgent, &transfers).await;
                if let Some(outcome) = step_outcome_label(&result) {
                    metrics.step(&call.action, outcome, clock.elapsed());
                }
                result
            };
            let work = pin!(work);
            let Some(result) = cancel.run_until_cancelled(epoch::while_leading(work)).await else {
                return;
            };
            let input = Input::Called(Box::new(ActionCallResult { key, result }));
            if events.send(EngineEvent::Input(name, input)).await.is_err() {
                tracing::debug!("the engine has stopped");
            }
        });
    }
}

/// The `outcome` label of the step metric, or `None` if this result is not counted. The read of the target's state
/// before an action is counted only if access was denied. Such a denial would otherwise go uncounted, because the
/// action itself is never reached.
fn step_outcome_label(answer: &ActionPhaseOutcome) -> Option<&'static str> {
    match answer {
        ActionPhaseOutcome::Before(Err(failure)) | ActionPhaseOutcome::Acted(Err(failure))
            if failure.kind == ErrorKind::Denied =>
        {
            Some("denied")
        }
        ActionPhaseOutcome::Acted(result) => Some(if result.is_ok() { "done" } else { "failed" }),
        ActionPhaseOutcome::Before(_)
        | ActionPhaseOutcome::NotStarted(_)
        | ActionPhaseOutcome::Probed(_) => None,
    }
}

/// The reason given for a step that is not started because of a shutdown.
const SHUTDOWN_REASON: &str = "quorate stopped before the step started";

/// How long a call with a `begin_by` deadline waits to connect to its host, before that deadline is checked.
const HOST_CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The input that tells a cell that an action was not started because of a shutdown. Returns `None` for read-only
/// calls, which are repeated after the restart.
pub(crate) fn not_started_input(wanted: ActionCallRequest) -> Option<Input> {
    let acts = matches!(wanted.phase, CallPhase::Act(_));
    let answer = || ActionCallResult {
        key: wanted.key,
        result: ActionPhaseOutcome::NotStarted(SHUTDOWN_REASON.into()),
    };
    acts.then(|| Input::Called(Box::new(answer())))
}

/// The conditions for starting an action once its start is journaled: the permits to acquire, and the deadline to meet.
struct ActionAdmission {
    semaphores: Vec<Arc<Semaphore>>,
    /// Cancelled at shutdown or when the cell stops, which ends the wait for permits.
    stops: CancellationToken,
    clock: Clock,
    /// The latest start. After it, the probe that allowed the step is too old.
    begin_by: Option<Time>,
}

impl ActionAdmission {
    /// Waits for the permits. An error gives the reason why the action must not start.
    async fn acquire_permits(self) -> Result<Vec<OwnedSemaphorePermit>, &'static str> {
        let mut held = Vec::new();
        for permits in self.semaphores {
            let permit = self.stops.run_until_cancelled(permits.acquire_owned()).await;
            held.push(permit.and_then(Result::ok).ok_or(SHUTDOWN_REASON)?);
        }
        if self.begin_by.is_some_and(|by| self.clock.now() > by) {
            return Err(
                "the step was not started, because its evidence was too old after waiting for a free slot",
            );
        }
        Ok(held)
    }
}

/// Performs one call with a timeout. An action enforces the timeout itself, and returns when all its work has ended.
async fn perform_call(
    target: &dyn Target,
    call: &Call,
    what: &CallPhase,
    (limit, cut): (Duration, &CallCancelRegistration),
    is_urgent: bool,
    transfers: &Transfers,
) -> ActionPhaseOutcome {
    if let CallPhase::Act(before) = what {
        let deadline =
            Deadline::after(limit).with_cancellation(cut.token.clone()).with_urgency(is_urgent);
        let tracker = transfers.track(call);
        let act = progress::with_progress_reports(target.act(call, before, &deadline), |bytes| {
            tracker.report(bytes);
        });
        let act = AssertUnwindSafe(act).catch_unwind().await;
        // After a panic, a command that the action started may still be running.
        let text = "The action panicked, which is a bug in quorate. A command that it started may still be running.";
        let broken = Failure { still_running: true, ..Failure::new(ErrorKind::Other, text) };
        return ActionPhaseOutcome::Acted(act.unwrap_or(Err(broken)));
    }
    let late = move || {
        let text = format!("no result within {}", format_duration(limit));
        Failure::new(ErrorKind::Timeout, text)
    };
    let broken =
        || Failure::new(ErrorKind::Other, "The action panicked, which is a bug in quorate.");
    let work = async {
        match what {
            CallPhase::Before => ActionPhaseOutcome::Before(target.before(call).await),
            CallPhase::Act(before) | CallPhase::Probe(before) => {
                ActionPhaseOutcome::Probed(target.probe(call, before).await)
            }
        }
    };
    let work = tokio::time::timeout(limit, AssertUnwindSafe(work).catch_unwind()).await;
    let failure = match work {
        Ok(Ok(answered)) => return answered,
        Ok(Err(_)) => broken(),
        Err(_) => late(),
    };
    match what {
        CallPhase::Before => ActionPhaseOutcome::Before(Err(failure)),
        CallPhase::Act(_) | CallPhase::Probe(_) => {
            ActionPhaseOutcome::Probed(InterruptedCallStatus::Unknown(failure.message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn maintenance_leaves_slots_for_repairs() {
        let [share, permits] = [1, 2].map(|count| Arc::new(Semaphore::new(count)));
        let come = |share: Option<Arc<Semaphore>>| {
            let semaphores = share.into_iter().chain([permits.clone()]).collect();
            let (clock, stops) = (Clock::at(Time(0)), CancellationToken::new());
            let turn = ActionAdmission { semaphores, stops, clock, begin_by: None };
            tokio::time::timeout(HOST_CONNECT_WAIT, turn.acquire_permits())
        };
        let all = tokio::join!(come(Some(share.clone())), come(Some(share)), come(None));
        assert_eq!([all.0.is_ok(), all.1.is_ok(), all.2.is_ok()], [true, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn late_or_cancelled_wait_starts_nothing() {
        let (clock, stops) = (Clock::at(Time(0)), CancellationToken::new());
        let permits = Arc::new(Semaphore::new(1));
        let come = |begin_by: Option<u64>| {
            let (permits, stops) = (permits.clone(), stops.clone());
            let begin_by = begin_by.map(|by| Time(0).after(Duration::from_secs(by)));
            ActionAdmission { semaphores: vec![permits], stops, clock: clock.clone(), begin_by }
                .acquire_permits()
        };
        let held = come(Some(5)).await.unwrap();
        let copies = async {
            clock.sleep_until(Time(600_000)).await;
            drop(held);
        };
        let (late, whenever, ()) = tokio::join!(come(Some(5)), come(None), copies);
        assert!(late.unwrap_err().contains("too old"));
        let held = whenever.unwrap();
        assert!(!held.is_empty(), "it went on to the next one");
        let stop = async { stops.cancel() };
        let (waits, ()) = tokio::join!(come(None), stop);
        assert_eq!(waits.unwrap_err(), SHUTDOWN_REASON);
        drop(held);
        assert_eq!(come(None).await.unwrap_err(), SHUTDOWN_REASON);
    }
}

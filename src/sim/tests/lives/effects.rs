//! Performs the cells' effects on the model. Each returns exactly one result, unless the injected fault is a duplicate
//! reply.

use std::time::Duration;

use super::{
    super::{look, model, work, world::call_subject},
    faults::Fault,
    life::{CallFaultState, FaultSimulation, PendingSimRequest, SimEvent},
    report::InjectedEngineBug,
    script::{SimRequestFault, SimRequestKind},
};
use quorate_domain::{
    base::time::Time,
    cell::{
        effect::{ActionCallRequest, CallPhase, Effect, ProbePace},
        input::{ActionCallResult, ActionPhaseOutcome, EtcdProbeResult, Input, RunProbeResult},
    },
    rules::action::{CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
};
use quorate_targets::{BRIEF_PROBE_TIMEOUT, dispatch::action::needs_host_lock};

/// The time after which a cluster probe counts as hung.
const HUNG_PROBE_TIMEOUT: Duration = Duration::from_secs(38);
/// How long a probe waits for an unreachable member.
const UNREACHABLE_MEMBER_TIMEOUT: Duration = Duration::from_millis(8_200);
/// How long a call waits for an earlier call that is still running on the same member.
const MEMBER_LOCK_TIMEOUT: Duration = Duration::from_secs(55);

impl FaultSimulation {
    /// Starts an effect.
    pub(super) fn start_effect(&mut self, at: usize, effect: Effect) -> Result<(), String> {
        let began = self.quorate_clock_time();
        match effect {
            Effect::ProbeEtcd(wanted) => {
                self.report.looks += 1;
                let wrong = self.next_request_fault(at, SimRequestKind::Look);
                self.start_probe(
                    at,
                    PendingSimRequest::Look(wanted, began, wrong),
                    (ProbePace::Full, wrong),
                );
            }
            Effect::ProbeForRuns(pace) => {
                self.report.looks += 1;
                let wrong = self.next_request_fault(at, SimRequestKind::RunLook);
                self.start_probe(at, PendingSimRequest::RunLook(began, wrong), (pace, wrong));
            }
            Effect::Call(wanted) => return self.start_call(at, *wanted),
            Effect::Unclaim(run) => {
                self.slots[at].world.release_claim(run);
            }
            Effect::CompareData(follow_up, call) => {
                self.start_probe(
                    at,
                    PendingSimRequest::Prove(follow_up, call),
                    (ProbePace::Full, None),
                );
            }
            // These effects need no simulation. There is no Alertmanager or Kubernetes, operators do not wait for
            // replies, cancelled calls end by themselves, a run's claim on its cluster never expires, and preflight
            // checks would always pass.
            Effect::FetchAlerts
            | Effect::ProbeNodes(_)
            | Effect::ProbePower(_)
            | Effect::ProbeAddress(_)
            | Effect::Query { .. }
            | Effect::Unmark(..)
            | Effect::Clean(..)
            | Effect::Preflight(_)
            | Effect::Renew(_)
            | Effect::Answer(..)
            | Effect::InterruptCall(_) => {}
        }
        Ok(())
    }

    fn next_request_fault(&mut self, at: usize, asked: SimRequestKind) -> Option<SimRequestFault> {
        let wrong = self.slots[at].wrongs.get_mut(&asked)?.next_due_fault()?;
        self.count_fault(at, Fault::from_request_fault(asked, wrong));
        Some(wrong)
    }

    fn start_probe(
        &mut self,
        at: usize,
        waiting: PendingSimRequest,
        (pace, wrong): (ProbePace, Option<SimRequestFault>),
    ) {
        let machines = self.slots[at].world.machines.values();
        let is_silent = machines.into_iter().any(|machine| !machine.reachable);
        let took = match wrong {
            Some(
                SimRequestFault::Hangs | SimRequestFault::HangsAfter | SimRequestFault::Lags(_),
            ) => HUNG_PROBE_TIMEOUT,
            Some(SimRequestFault::Late) => Duration::from_secs(20),
            _ if is_silent => UNREACHABLE_MEMBER_TIMEOUT,
            _ => Duration::from_millis(30 + self.dice.below(300)),
        };
        let took = if pace == ProbePace::Brief { took.min(BRIEF_PROBE_TIMEOUT) } else { took };
        self.schedule_event(
            self.now.after(took),
            SimEvent::Look(self.process, at, Box::new(waiting)),
        );
    }

    /// Completes a probe. It reads the model's state at the time when it ends.
    pub(super) fn complete_probe(
        &mut self,
        at: usize,
        waiting: PendingSimRequest,
    ) -> Result<(), String> {
        let now = self.quorate_clock_time();
        let world = &self.slots[at].world;
        let fails = |wrong: &Option<SimRequestFault>| {
            matches!(
                wrong,
                Some(
                    SimRequestFault::Fails(_)
                        | SimRequestFault::FailsAfter(_)
                        | SimRequestFault::Panics
                )
            )
        };
        let hangs = |wrong: &Option<SimRequestFault>| {
            matches!(
                wrong,
                Some(
                    SimRequestFault::Hangs | SimRequestFault::HangsAfter | SimRequestFault::Lags(_)
                )
            )
        };
        let (input, wrong) = match waiting {
            PendingSimRequest::Look(_, _, wrong) if hangs(&wrong) => {
                (Input::EtcdProbeFailed("no look in time".into()), wrong)
            }
            PendingSimRequest::Look(wanted, began, wrong) => {
                let evidence = if fails(&wrong) {
                    look::timed_out_evidence(world, now)
                } else {
                    look::probe_cluster(world, now)
                };
                let tools = wanted.check_tools.then(|| Ok(look::installed_tools(world)));
                let (is_shallow, prometheus_max) = (wanted.is_shallow, None);
                let looked = EtcdProbeResult { began, evidence, is_shallow, prometheus_max, tools };
                (Input::EtcdProbed(Box::new(looked)), wrong)
            }
            PendingSimRequest::RunLook(began, wrong) => {
                let evidence =
                    (!hangs(&wrong) && !fails(&wrong)).then(|| look::probe_cluster(world, now));
                (Input::ProbedForRuns(Box::new(RunProbeResult { began, evidence })), wrong)
            }
            PendingSimRequest::Prove(follow_up, call) => {
                let slot = &mut self.slots[at];
                let proof = slot.setup.catalogue.get(call.action.as_str());
                let done = model::perform_call(&mut slot.world, &call).ok();
                let equal = done
                    .zip(proof)
                    .and_then(|(done, proof)| proof.data_consistency_result(&done.output));
                (Input::DataCompared(follow_up, equal), None)
            }
            PendingSimRequest::Call(..) => return Ok(()),
        };
        self.deliver_reply(at, input, wrong)
    }

    fn deliver_reply(
        &mut self,
        at: usize,
        input: Input,
        wrong: Option<SimRequestFault>,
    ) -> Result<(), String> {
        if wrong == Some(SimRequestFault::Twice) {
            let again = SimEvent::Input(self.process, at, Box::new(input.clone()));
            self.schedule_event(self.now.after(Duration::from_secs(3)), again);
        }
        self.queue_cell_input(at, input)
    }

    fn start_call(&mut self, at: usize, wanted: ActionCallRequest) -> Result<(), String> {
        let asked = match wanted.phase {
            CallPhase::Before => SimRequestKind::Before,
            CallPhase::Act(_) => SimRequestKind::Act,
            CallPhase::Probe(_) => SimRequestKind::Probe,
        };
        if asked == SimRequestKind::Act {
            if self.sabotage == InjectedEngineBug::NeverActs {
                return Ok(());
            }
            let slot = &mut self.slots[at];
            let spec = slot.setup.catalogue.get(wanted.call.action.as_str());
            let state = slot.cell.as_ref().map(|cell| &cell.state);
            slot.laws.check_action_start(&wanted, state, spec)?;
        }
        let wrong = self.next_request_fault(at, asked);
        let slot = &self.slots[at];
        let is_locked =
            slot.setup.catalogue.get(wanted.call.action.as_str()).is_some_and(needs_host_lock)
                && asked != SimRequestKind::Before;
        let busy = slot.busy.get(&call_subject(&wanted.call)).copied().filter(|_| is_locked);
        let (from, patience) =
            (busy.unwrap_or(self.now).max(self.now), self.now.after(MEMBER_LOCK_TIMEOUT));
        let (is_locked_out, from) = (from > patience, from.min(patience));
        let deadline = self.now.after(wanted.timeout);
        let took = match wrong {
            Some(SimRequestFault::Late) => wanted.timeout.saturating_sub(Duration::from_secs(1)),
            _ => Duration::from_millis(50 + self.dice.below(1500)),
        };
        let way = CallFaultState { wrong, deadline, is_at_work: false, is_locked_out };
        let due = from.after(took);
        let waiting = Box::new(PendingSimRequest::Call(wanted, way));
        self.schedule_event(due, SimEvent::Effect(self.process, at, waiting));
        Ok(())
    }

    /// Executes a call at the moment when it reaches the machines.
    pub(super) fn execute_call(
        &mut self,
        at: usize,
        waiting: PendingSimRequest,
        is_ours: bool,
    ) -> Result<(), String> {
        let PendingSimRequest::Call(wanted, way) = waiting else { return Ok(()) };
        if let CallPhase::Act(_) = wanted.phase {
            return self.execute_action(at, wanted, way, is_ours);
        }
        if !is_ours {
            return Ok(());
        }
        let world = &self.slots[at].world;
        let kind = match way.wrong {
            Some(SimRequestFault::Fails(kind) | SimRequestFault::FailsAfter(kind)) => Some(kind),
            Some(
                SimRequestFault::Hangs | SimRequestFault::HangsAfter | SimRequestFault::Lags(_),
            ) => Some(ErrorKind::Timeout),
            Some(SimRequestFault::Panics) => Some(ErrorKind::Other),
            Some(SimRequestFault::Late | SimRequestFault::Twice) | None => None,
        };
        let failure = kind.map(|kind| Failure::new(kind, "it goes wrong in this life"));
        let result = match (&wanted.phase, failure) {
            (CallPhase::Before, Some(failure)) => ActionPhaseOutcome::Before(Err(failure)),
            (CallPhase::Before, None) => {
                ActionPhaseOutcome::Before(model::read_before_state(world, &wanted.call))
            }
            (_, Some(failure)) => {
                ActionPhaseOutcome::Probed(InterruptedCallStatus::Unknown(failure.message))
            }
            (CallPhase::Probe(_), None) if way.is_locked_out => ActionPhaseOutcome::Probed(
                InterruptedCallStatus::Unknown("an earlier call is still at work".into()),
            ),
            (CallPhase::Probe(before) | CallPhase::Act(before), None) => {
                ActionPhaseOutcome::Probed(model::probe_call_effect(world, &wanted.call, before))
            }
        };
        let input = Input::Called(Box::new(ActionCallResult { key: wanted.key, result }));
        self.deliver_reply(at, input, way.wrong)
    }

    /// Executes an action. Its injected fault decides whether it takes effect, and when its result arrives.
    fn execute_action(
        &mut self,
        at: usize,
        wanted: ActionCallRequest,
        way: CallFaultState,
        is_ours: bool,
    ) -> Result<(), String> {
        if !is_ours && !way.is_at_work && self.dice.one_in(2) {
            return Ok(()); // The action died with the process that started it.
        }
        let failed = |kind: ErrorKind| Failure::new(kind, "it goes wrong in this life");
        let late = || failed(ErrorKind::Timeout);
        let still_running = || Failure { still_running: true, ..late() };
        let (result, answered): (Result<CallSuccess, Failure>, Time) = match way.wrong {
            _ if way.is_locked_out => (Err(still_running()), self.now),
            Some(SimRequestFault::Fails(kind)) => (Err(failed(kind)), self.now),
            Some(SimRequestFault::Panics) => (Err(failed(ErrorKind::Other)), self.now),
            Some(SimRequestFault::Hangs) => (Err(late()), way.deadline),
            Some(SimRequestFault::FailsAfter(kind)) => {
                drop(self.apply_call_to_model(at, &wanted));
                (Err(failed(kind)), self.now)
            }
            Some(SimRequestFault::HangsAfter) => {
                drop(self.apply_call_to_model(at, &wanted));
                (Err(late()), way.deadline)
            }
            Some(SimRequestFault::Lags(span)) => {
                let until = self.now.max(way.deadline).after(span);
                let member = call_subject(&wanted.call);
                self.slots[at].busy.insert(member, until);
                let wrong = Some(SimRequestFault::HangsAfter);
                let later = CallFaultState {
                    wrong,
                    deadline: until,
                    is_at_work: true,
                    is_locked_out: false,
                };
                let again = PendingSimRequest::Call(wanted.clone(), later);
                // The action takes effect after its caller has timed out, so the event is scheduled for process 0,
                // which stands for no quorate process.
                self.schedule_event(until, SimEvent::Effect(0, at, Box::new(again)));
                (Err(still_running()), way.deadline)
            }
            Some(SimRequestFault::Late | SimRequestFault::Twice) | None => {
                (self.apply_call_to_model(at, &wanted), self.now)
            }
        };
        if !is_ours {
            return Ok(());
        }
        let result = ActionPhaseOutcome::Acted(result);
        let input = Input::Called(Box::new(ActionCallResult { key: wanted.key, result }));
        if answered > self.now {
            self.schedule_event(answered, SimEvent::Input(self.process, at, Box::new(input)));
            return Ok(());
        }
        self.deliver_reply(at, input, way.wrong)
    }

    fn apply_call_to_model(
        &mut self,
        at: usize,
        wanted: &ActionCallRequest,
    ) -> Result<CallSuccess, Failure> {
        let world = &mut self.slots[at].world;
        let done = work::apply_call(world, &wanted.call);
        self.report.effects += u64::from(done.is_ok());
        self.update_leader_since(at);
        done
    }
}

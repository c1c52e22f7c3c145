//! Implements the engine's `Target` trait on the model, and applies the injected faults.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::{sync::oneshot, time::Instant};

use super::{
    FakeTarget,
    discovery::limit_to_endpoints,
    faults::{FaultBehavior, FaultTiming, FaultedRequestKind, injected_failure},
    look, model, work,
    world::{DelayedSimAction, call_subject},
};
use quorate_domain::{
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{HostName, RunId},
        time::Time,
    },
    cell::effect::NamedPrometheusQuery,
    etcd::probe::evidence::EtcdEvidence,
    host::{evidence::HostReadings, power::PowerReading},
    inventory::discovery::DiscoveredMembers,
    journal::kept::RetainedMemberFiles,
    node::evidence::NodesEvidence,
    rules::{
        action::{
            Call, CallSuccess, EARLY_OUTPUT_FIELD, ErrorKind, Failure, InterruptedCallStatus,
        },
        expr::Value,
    },
    run::listing::ListedCommand,
};
use quorate_targets::{
    AlertState, BRIEF_PROBE_TIMEOUT, Deadline, Depth, Target, Toolsets,
    dispatch::{
        action::needs_host_lock,
        catalogue::catalogue,
        deadline::{self, track_work},
    },
    monitoring::notice::Notice,
};

/// How long a call waits for an earlier call that is still running on the same member.
const MEMBER_LOCK_TIMEOUT: Duration = Duration::from_secs(55);

impl FakeTarget {
    async fn hang_forever(&self) -> ! {
        self.halted.send_modify(|count| *count += 1);
        futures::future::pending().await
    }

    /// Applies those faults in `wrongs` that delay, hang or panic at `moment`, which is before or after the request
    /// takes effect. The caller applies the other kinds of fault.
    async fn apply_timing_faults(&self, wrongs: &[FaultBehavior], moment: FaultTiming) {
        for wrong in wrongs {
            match wrong {
                FaultBehavior::Hangs(at) if *at == moment => self.hang_forever().await,
                FaultBehavior::Panics(at) => {
                    assert!(*at != moment, "the model panics for the test");
                }
                FaultBehavior::Late(span) if moment == FaultTiming::After => {
                    tokio::time::sleep(*span).await;
                }
                FaultBehavior::Hangs(_)
                | FaultBehavior::Late(_)
                | FaultBehavior::Lags(_)
                | FaultBehavior::IsLost
                | FaultBehavior::Fails(_)
                | FaultBehavior::FailsAfter(_) => {}
            }
        }
    }

    /// Answers a request, subject to the faults that are injected into it.
    async fn answer_with_faults<T>(
        &self,
        ask: FaultedRequestKind,
        action: Option<&str>,
        answer: impl FnOnce() -> T,
    ) -> Result<T, Failure> {
        let wrongs = self.lock_model().faults.trigger_for_call(ask, action);
        self.apply_timing_faults(&wrongs, FaultTiming::Before).await;
        let answer = match injected_error_kind(&wrongs) {
            Some(kind) => Err(injected_failure(kind, action.unwrap_or("a probe"))),
            None => Ok(answer()),
        };
        self.apply_timing_faults(&wrongs, FaultTiming::After).await;
        answer
    }

    async fn execute_call(&self, call: &Call, before: &Value) -> Result<CallSuccess, Failure> {
        let call = &model::with_planned_change(
            model::with_earlier_boot_id(call, before).into_owned(),
            before,
        );
        let wrongs = {
            let mut world = self.lock_model();
            world.calls.push((call.action.clone(), call_subject(call)));
            world.faults.trigger_for_call(FaultedRequestKind::Act, Some(&call.action))
        };
        self.apply_timing_faults(&wrongs, FaultTiming::Before).await;
        if let Some(kind) = injected_error_kind(&wrongs) {
            return Err(injected_failure(kind, &call.action));
        }
        if wrongs.contains(&FaultBehavior::IsLost) {
            return Err(Failure {
                connection_was_lost: true,
                ..injected_failure(ErrorKind::Unavailable, &call.action)
            });
        }
        self.wait_for_member_lock(call).await?;
        let lag = wrongs.iter().find_map(|wrong| match wrong {
            FaultBehavior::Lags(span) => Some(*span),
            _ => None,
        });
        let mut done = match lag {
            Some(span) => self.schedule_delayed_effect(call, span).await?,
            None => work::apply_call(&mut self.lock_model(), call)?,
        };
        // A repeated call reports the state from before its first attempt.
        if let Some(recorded) =
            before.get(EARLY_OUTPUT_FIELD).filter(|early| **early != done.output)
        {
            done = CallSuccess { output: recorded.clone(), changed: true };
        }
        let after = wrongs.iter().find_map(|wrong| match wrong {
            FaultBehavior::FailsAfter(kind) => Some(*kind),
            _ => None,
        });
        if let Some(kind) = after {
            return Err(injected_failure(kind, &call.action));
        }
        self.apply_timing_faults(&wrongs, FaultTiming::After).await;
        Ok(done)
    }

    /// Schedules an effect for after `span`. It takes place even if the caller stops waiting.
    async fn schedule_delayed_effect(
        &self,
        call: &Call,
        span: Duration,
    ) -> Result<CallSuccess, Failure> {
        let due = Instant::now() + span;
        let (tell, told) = oneshot::channel();
        let under_way = track_work(&call.action);
        let pending = DelayedSimAction { due, call: call.clone(), tell, _under_way: under_way };
        self.lock_model().pending.push(pending);
        tokio::time::sleep_until(due).await;
        drop(self.lock_model()); // Locking the model applies the effects that are due.
        told.await.unwrap_or_else(|_| Err(injected_failure(ErrorKind::Other, &call.action)))
    }

    /// Waits until no earlier call is running on the member, if the action needs the member's lock.
    async fn wait_for_member_lock(&self, call: &Call) -> Result<(), Failure> {
        if !catalogue().get(call.action.as_str()).is_some_and(needs_host_lock) {
            return Ok(());
        }
        let patience = Instant::now() + MEMBER_LOCK_TIMEOUT;
        loop {
            let Some(until) = self.lock_model().locked_until(call) else { return Ok(()) };
            if until > patience {
                tokio::time::sleep_until(patience).await;
                let message =
                    format!("an earlier action is still running on {}", call_subject(call));
                let failure = Failure::new(ErrorKind::Timeout, message);
                return Err(Failure { still_running: true, ..failure });
            }
            tokio::time::sleep_until(until).await;
        }
    }
}

fn injected_error_kind(wrongs: &[FaultBehavior]) -> Option<ErrorKind> {
    wrongs.iter().find_map(|wrong| match wrong {
        FaultBehavior::Fails(kind) => Some(*kind),
        _ => None,
    })
}

impl Target for FakeTarget {
    fn tools(&self) -> BoxFuture<'_, Result<Toolsets, String>> {
        Box::pin(async move { Ok(look::installed_tools(&self.lock_model())) })
    }

    fn assess<'a>(
        &'a self,
        depth: Depth,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, EtcdEvidence> {
        Box::pin(async move {
            let slow = self.lock_model().slow;
            let slow = if depth == Depth::Brief { slow.min(BRIEF_PROBE_TIMEOUT) } else { slow };
            tokio::time::sleep(slow).await;
            let seen = self
                .answer_with_faults(FaultedRequestKind::Look, None, || {
                    look::probe_cluster(&self.lock_model(), now())
                })
                .await;
            let world = self.lock_model();
            limit_to_endpoints(
                &world,
                seen.unwrap_or_else(|_| look::timed_out_evidence(&world, now())),
            )
        })
    }

    fn set_discovered_members(&self, known: &Arc<DiscoveredMembers>) {
        // Do not use `lock_model`, which would apply delayed effects at a step instead of at a request.
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(discovery) = &mut world.discovery {
            discovery.known = Arc::clone(known);
        }
    }

    fn follow(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.simulate_node_watch())
    }

    fn look_at_nodes<'a>(
        &'a self,
        leases: bool,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Option<(ApiServerEvidence, NodesEvidence)>> {
        Box::pin(async move { Some(self.probe_kubernetes(leases, now).await) })
    }

    fn look_at_hosts<'a>(
        &'a self,
        hosts: &'a [HostName],
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, HostReadings> {
        Box::pin(async move { self.probe_hosts(hosts, now()) })
    }

    fn node_pods<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<quorate_domain::node::evidence::NodePods>> {
        Box::pin(async move { self.pods_on(node.as_str()) })
    }

    fn responding_address<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<std::net::IpAddr>> {
        Box::pin(async move { self.lock_model().kubernetes.nodes.get(node)?.responding_address })
    }

    fn probe_power<'a>(
        &'a self,
        host: &'a HostName,
        identify: bool,
    ) -> BoxFuture<'a, PowerReading> {
        Box::pin(async move { self.probe_controller(host, identify) })
    }

    fn before<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Value, Failure>> {
        Box::pin(async move {
            let read = || model::read_before_state(&self.lock_model(), call);
            self.answer_with_faults(FaultedRequestKind::Before, Some(&call.action), read).await?
        })
    }

    fn act<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<CallSuccess, Failure>> {
        Box::pin(deadline::run_effect(deadline, self.execute_call(call, before)))
    }

    fn probe<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
    ) -> BoxFuture<'a, InterruptedCallStatus> {
        Box::pin(async move {
            if let Err(failure) = self.wait_for_member_lock(call).await {
                return InterruptedCallStatus::Unknown(failure.message);
            }
            let ask = || model::probe_call_effect(&self.lock_model(), call, before);
            let probed =
                self.answer_with_faults(FaultedRequestKind::Probe, Some(&call.action), ask).await;
            probed.unwrap_or_else(|failure| InterruptedCallStatus::Unknown(failure.message))
        })
    }

    fn announce<'a>(&'a self, notice: &'a Notice) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.lock_model().told.push(notice.clone()) })
    }

    fn renew(&self, _run: RunId) -> BoxFuture<'_, ()> {
        Box::pin(async {}) // The model has no second server that would read the claim.
    }

    fn unclaim(&self, run: RunId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.lock_model().release_claim(run);
        })
    }

    fn clean<'a>(
        &'a self,
        run: RunId,
        aside: &'a RetainedMemberFiles,
        _: &'a Deadline,
    ) -> BoxFuture<'a, Result<u64, Failure>> {
        Box::pin(self.answer_with_faults(FaultedRequestKind::Act, Some("clean"), move || {
            let mut world = self.lock_model();
            if let Some(machine) = world.machines.get_mut(&aside.member) {
                machine.places.retain(|place, _| !place.starts_with(&run.to_string()));
            }
            world.effects.push(("clean".into(), format!("{run}/{}", aside.member)));
            0
        }))
    }

    fn commands(&self, call: &Call) -> Vec<ListedCommand> {
        vec![format!("{} {}", call.action, call_subject(call)).into()]
    }

    fn query<'a>(&'a self, query: &'a NamedPrometheusQuery) -> BoxFuture<'a, Result<f64, String>> {
        Box::pin(async move { self.query_result(query) })
    }

    fn revision_max(&self, _from: Time, _until: Time) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async move { self.lock_model().revision_max })
    }

    fn silences(
        &self,
    ) -> BoxFuture<'_, Result<Vec<quorate_domain::alert::silence::Silence>, Failure>> {
        Box::pin(async move {
            let model = self.lock_model();
            let silences = model.alerts.is_some().then(|| model.silences.clone());
            silences.ok_or_else(|| Failure::new(ErrorKind::Unavailable, "Alertmanager is down"))
        })
    }

    fn alerts(&self) -> BoxFuture<'_, Option<Result<Vec<AlertState>, Failure>>> {
        Box::pin(async move { self.lock_model().alerts.clone().map(Ok) })
    }
}

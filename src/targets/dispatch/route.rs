//! Routes a call to the member's host, locally or through its agent. Other calls run in this process.
//!
//! If the connection breaks during an action, its outcome is unknown. The host is then probed over a new connection, so
//! that nothing is repeated by accident.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    action::{Action, ActionContext},
    catalogue::registry,
    deadline::{self, Deadline, RunningWorkGuard},
};
use crate::{
    etcd::{
        actions::{KEEP_STATE, PRUNE_BACKUPS},
        client::auth::{EtcdTokenCache, ForwardedToken},
    },
    host::{
        remote::{
            self, Access, AgentRequestError, HostRequest, connect, remote_transport,
            request_on_host, send,
        },
        storage::lock,
    },
    kubernetes::statefulset::volume,
};
use quorate_domain::{
    base::{
        id::{HostName, MemberName},
        text,
    },
    inventory::{Cluster, Transport, platform::PlatformNeeds},
    rules::{
        action::{
            Call, CallSuccess, ChangeScope, ErrorKind, Failure, InterruptedCallStatus, OnResume,
        },
        expr::{Value, stored::exact},
    },
};

/// The timeout of a remote `read_before_state` or `probe_effect` call: its command's own timeout plus time to reach the
/// host.
const REMOTE_READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The delay between attempts to reach a host.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How long an unreachable host is retried, to ride out an sshd restart or a brief link failure. Failing at once could
/// leave a member stopped or roll back a whole repair. Including the last attempt, this fits within the timeout for
/// reading a step's `before` state.
const RECONNECT_WINDOW: Duration = Duration::from_secs(20);
/// How long before the deadline to stop waiting for a host, so that the failure gives the real cause instead of a
/// generic timeout.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// Looks up a call's action. An unknown name means that another version of quorate made the plan.
pub(crate) fn find_action(call: &Call) -> Result<&'static Action, Failure> {
    let unknown = || Failure::new(ErrorKind::Invalid, format!("unknown action {}", call.action));
    registry().get(&call.action).ok_or_else(unknown)
}

/// Refuses to run an action on an agent if it is meant for the server, such as `http.request`. The restrictions in the
/// host's `agent.yaml` do not cover such actions.
fn require_host_action(call: &Call) -> Result<(), Failure> {
    if find_action(call)?.runs_on_member_host {
        return Ok(());
    }
    Err(Failure::new(ErrorKind::Denied, format!("{} cannot run on an agent", call.action)))
}

/// What a call needs from the host's `agent.yaml`. Paths and etcd flags count only if `is_acting`.
fn call_access(call: &Call, is_acting: bool) -> Access {
    let Ok(action) = find_action(call) else { return Access::ETCD };
    // A call that names a service is exempt from the restrictions on members and programs. The declaration is therefore
    // checked, so that a sender cannot evade them by adding `service` to any call.
    if action.spec.args.iter().any(|arg| arg.name == "service")
        && let (Some(host), Some(service)) = (call.text("host"), call.text("service"))
    {
        return Access::Service(host.into(), service.to_owned());
    }
    let (paths, flags) = if is_acting {
        (action.named_paths.iter().map(PathBuf::from).collect(), (action.etcd_setting_names)(call))
    } else {
        (Vec::new(), Vec::new())
    };
    Access::Etcd { programs: (action.named_programs)(call), paths, flags }
}

/// The agent features that the call uses.
fn required_features(call: &Call) -> Vec<String> {
    let declared =
        find_action(call).map(|action| remote::features::call_features(&action.spec, call));
    // An agent that predates pins would ignore them, and delete the pinned backups.
    let pins = call.args.contains_key("pins").then(|| PRUNE_BACKUPS.to_owned());
    let tiers = call.args.contains_key("tiers").then(|| KEEP_STATE.to_owned()); // Likewise.
    declared.unwrap_or_default().into_iter().chain(pins).chain(tiers).collect()
}

/// The agent request that runs `Action::read_before_state`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BeforeStateRequest(Call, Vec<ForwardedToken>);

impl HostRequest for BeforeStateRequest {
    const NAME: &'static str = "before";
    type Answer = LosslessValue;

    fn affected_members(&self) -> Vec<MemberName> {
        self.0.member().into_iter().collect()
    }

    fn access(&self) -> Access {
        call_access(&self.0, false)
    }

    fn required_features(&self) -> Vec<String> {
        required_features(&self.0)
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<LosslessValue, Failure> {
        require_host_action(&self.0)?;
        let on = ActionContext { cluster, call: &self.0 };
        EtcdTokenCache::from_forwarded(self.1)
            .scope(async { find_action(on.call)?.read_before_state(on).await.map(LosslessValue) })
            .await
    }
}

/// A value that survives serialization unchanged.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LosslessValue(#[serde(with = "exact")] Value);

/// The agent request that runs `Action::act` with the result of `Action::read_before_state`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ActRequest(Call, LosslessValue, Vec<ForwardedToken>);

impl ActRequest {
    pub(crate) fn new(call: Call, before: Value, tokens: Vec<ForwardedToken>) -> Self {
        Self(call, LosslessValue(before), tokens)
    }
}

impl HostRequest for ActRequest {
    const NAME: &'static str = "act";
    const HAS_SIDE_EFFECTS: bool = true;
    type Answer = CallSuccess;

    fn affected_members(&self) -> Vec<MemberName> {
        self.0.member().into_iter().collect()
    }

    fn access(&self) -> Access {
        call_access(&self.0, true)
    }

    fn required_features(&self) -> Vec<String> {
        required_features(&self.0)
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<CallSuccess, Failure> {
        let Self(call, before, tokens) = self;
        require_host_action(&call)?;
        EtcdTokenCache::from_forwarded(tokens)
            .scope(act_locally(cluster, &call, &before.0, limit))
            .await
    }
}

/// The agent request that runs `Action::probe_effect`, to learn whether an earlier attempt took effect.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeEffectRequest(Call, LosslessValue, Vec<ForwardedToken>);

impl ProbeEffectRequest {
    fn new(on: ActionContext<'_>, before: &Value) -> Self {
        let tokens = ForwardedToken::cached_for_cluster(on.cluster);
        Self(on.call.clone(), LosslessValue(before.clone()), tokens)
    }
}

impl HostRequest for ProbeEffectRequest {
    const NAME: &'static str = "probe";
    const HAS_SIDE_EFFECTS: bool = true;
    type Answer = InterruptedCallStatus;

    fn affected_members(&self) -> Vec<MemberName> {
        self.0.member().into_iter().collect()
    }

    fn access(&self) -> Access {
        call_access(&self.0, false)
    }

    fn required_features(&self) -> Vec<String> {
        required_features(&self.0)
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<InterruptedCallStatus, Failure> {
        let Self(call, before, tokens) = self;
        require_host_action(&call)?;
        EtcdTokenCache::from_forwarded(tokens).scope(probe_locally(cluster, &call, &before.0)).await
    }
}

/// Takes the action's host lock for the current effect.
async fn acquire_host_lock(
    on: ActionContext<'_>,
    action: &Action,
    max_wait: Duration,
) -> Result<(), Failure> {
    if let Some(path) = (action.lock_path)(on)? {
        deadline::set_effect_lock(lock::acquire(&path, max_wait).await?);
    }
    Ok(())
}

async fn act_locally(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
    limit: Duration,
) -> Result<CallSuccess, Failure> {
    let (on, action) = (ActionContext { cluster, call }, find_action(call)?);
    acquire_host_lock(on, action, limit.min(lock::LOCK_WAIT_TIMEOUT)).await?;
    action.act(on, before).await
}

async fn probe_locally(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (on, action) = (ActionContext { cluster, call }, find_action(call)?);
    // Wait for the member's lock on this host before probing. An earlier attempt that is still running holds it, and
    // may yet take effect.
    acquire_host_lock(on, action, lock::LOCK_WAIT_TIMEOUT).await?;
    action.probe_effect(on, before).await
}

/// The host on which the call must run, if it is remote. Fails if the platform lacks a capability that the call needs.
fn remote_host(on: ActionContext<'_>) -> Result<Option<&HostName>, Failure> {
    let action = find_action(on.call)?;
    let refuse = |why: &str| {
        let message = format!("{} {why}", on.call.action);
        Err(Failure::new(ErrorKind::Invalid, message).before_any_change())
    };
    let is_member_repair = action.spec.is_for_member_repair;
    let needs = PlatformNeeds { capabilities: action.spec.capabilities.to_vec(), is_member_repair };
    if let Some(why) = on.cluster.etcd.why_incapable(&needs) {
        return refuse(&why);
    }
    if !action.runs_on_member_host {
        return Ok(None);
    }
    let host = on.host()?;
    match remote_transport(on.cluster, host) {
        Some(Transport::Inbound(_)) if !is_member_repair => {
            refuse("cannot run through `etcd.agents`, which only repair members")
        }
        transport => Ok(transport.map(|_| host)),
    }
}

/// Restores access to a pod's volume, because the helper pod may have been evicted or the volume may have been missing
/// earlier. Returns the call's result if there is still no volume.
async fn reopen_pod_volume(on: ActionContext<'_>) -> Result<Option<CallSuccess>, Failure> {
    let action = find_action(on.call)?;
    // Skip read-only actions: they are also called while a run is being planned, which must not create a helper pod.
    if on.cluster.hosting_cluster.is_none()
        || action.spec.changes == ChangeScope::Nothing
        || Box::pin(volume::ensure_target_helper_pod(on)).await?
    {
        return Ok(None);
    }
    let message = format!("{} has no volume. Check its PersistentVolumeClaim.", on.member()?.name);
    let none = || Failure::new(ErrorKind::NotFound, message).before_any_change();
    action.result_without_volume.clone().map(Some).ok_or_else(none)
}

/// Reads the state that the action is about to change, locally or on its host.
pub(crate) async fn read_before_state(cluster: &Cluster, call: &Call) -> Result<Value, Failure> {
    let on = ActionContext { cluster, call };
    let Some(host) = remote_host(on)? else {
        return find_action(call)?.read_before_state(on).await;
    };
    if reopen_pod_volume(on).await?.is_some() {
        return Ok(Value::Null);
    }
    let began = Instant::now();
    loop {
        let request = BeforeStateRequest(call.clone(), ForwardedToken::cached_for_cluster(cluster));
        match remote::try_request_on_host(cluster, host, request, REMOTE_READ_TIMEOUT).await {
            Err(AgentRequestError::Unasked(why))
                if why.may_be_transient() && began.elapsed() < RECONNECT_WINDOW =>
            {
                sleep(RECONNECT_DELAY).await;
            }
            answer => {
                return answer.map(|stored| stored.0).map_err(AgentRequestError::into_failure);
            }
        }
    }
}

/// Connects to the call's host in advance, if it is remote. Errors are left for the action to report.
pub(crate) async fn preconnect_host(cluster: &Cluster, call: &Call) {
    if let Ok(Some(host)) = remote_host(ActionContext { cluster, call }) {
        connect(cluster, host).await;
    }
}

/// Performs the call, locally or on its host.
pub(crate) async fn perform_call(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
    deadline: &Deadline,
) -> Result<CallSuccess, Failure> {
    let on = ActionContext { cluster, call };
    let Some(host) = remote_host(on)? else {
        return act_locally(cluster, call, before, deadline.remaining()).await;
    };
    if let Some(done) = reopen_pod_volume(on).await? {
        return Ok(done);
    }
    let (_, on_resume) = find_action(call)?.spec.scope_and_resume_policy(|name| call.text(name));
    let may_repeat = on_resume == OnResume::Rerun;
    // One `RunningWorkGuard` for each attempt whose connection broke. Such an attempt may continue on the host, so it
    // counts as still running until the outcome is known.
    let mut lost = Vec::new();
    let result = loop {
        let request = ActRequest::new(
            call.clone(),
            before.clone(),
            ForwardedToken::cached_for_cluster(cluster),
        );
        match send_before_deadline(cluster, host, &request, deadline).await {
            Err(AgentRequestError::Lost(why, under_way)) => {
                lost.push(under_way);
                if !may_repeat {
                    break recover_lost_outcome(on, host, before, deadline, why).await;
                }
            }
            Err(AgentRequestError::Unasked(_))
                if !lost.is_empty() && deadline.remaining() > RECONNECT_DELAY + DEADLINE_MARGIN => {
            }
            // Report the host as unavailable, not as timed out, so that a run that cannot roll back waits for it.
            Err(AgentRequestError::Unasked(why)) if why.may_be_transient() => {
                break Err(Failure { kind: ErrorKind::Unavailable, ..why });
            }
            answer => break answer.map_err(AgentRequestError::into_failure),
        }
        // It is safe to retry even if the disconnected agent is still working, because the new agent first waits for
        // the member's lock.
        sleep(RECONNECT_DELAY).await;
    };
    lost.into_iter().for_each(RunningWorkGuard::mark_ended);
    result
}

/// Sends an `ActRequest`. If there is no connection shortly before the deadline, reports the host as unreachable
/// instead of timing out.
async fn send_before_deadline(
    cluster: &Cluster,
    host: &HostName,
    act: &ActRequest,
    deadline: &Deadline,
) -> Result<CallSuccess, AgentRequestError> {
    let left = deadline.remaining();
    if timeout(left.saturating_sub(DEADLINE_MARGIN).max(left / 2), connect(cluster, host))
        .await
        .is_err()
    {
        let message = format!("cannot reach {host}: the connection timed out");
        return Err(AgentRequestError::Unasked(Failure::new(ErrorKind::Unavailable, message)));
    }
    send(cluster, host, act, deadline.remaining()).await
}

/// Checks whether an earlier attempt of the call took effect.
pub(crate) async fn probe_call_effect(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let on = ActionContext { cluster, call };
    let Some(host) = remote_host(on)? else {
        return probe_locally(cluster, call, before).await;
    };
    if let Some(done) = reopen_pod_volume(on).await? {
        return Ok(InterruptedCallStatus::Done(done));
    }
    let request = ProbeEffectRequest::new(on, before);
    request_on_host(cluster, host, request, lock::LOCK_WAIT_TIMEOUT + REMOTE_READ_TIMEOUT).await
}

/// Finds the outcome of an action that is unsafe to repeat and whose answer was lost, by probing its host as soon as it
/// is reachable.
async fn recover_lost_outcome(
    on: ActionContext<'_>,
    host: &HostName,
    before: &Value,
    deadline: &Deadline,
    lost: Failure,
) -> Result<CallSuccess, Failure> {
    let (name, mut why, mut was_lost) = (&on.call.action, lost.message, false);
    while deadline.remaining() > RECONNECT_DELAY + DEADLINE_MARGIN {
        let request = ProbeEffectRequest::new(on, before);
        let left = deadline.remaining().saturating_sub(DEADLINE_MARGIN);
        let Ok(answer) = timeout(left, send(on.cluster, host, &request, left)).await else {
            break;
        };
        match answer {
            Ok(InterruptedCallStatus::Done(done)) => return Ok(done),
            Ok(InterruptedCallStatus::NotDone { finding }) => {
                let (why, finding) = (text::sentence(&why), text::sentence(&finding));
                let message = format!("{why} {name} did not take effect: {finding}");
                let failure = Failure::new(ErrorKind::Unavailable, message);
                return Err(Failure { connection_was_lost: true, ..failure });
            }
            Ok(InterruptedCallStatus::Unknown(finding)) => {
                (why, was_lost) =
                    (format!("{} Follow-up check: {finding}", text::sentence(&why)), true);
                break;
            }
            Err(unanswered) => why = unanswered.into_failure().message,
        }
        sleep(RECONNECT_DELAY).await;
    }
    let message =
        format!("{} It is unknown whether {name} took effect on {host}.", text::sentence(&why));
    Err(Failure {
        still_running: true,
        connection_was_lost: was_lost,
        ..Failure::new(ErrorKind::Unavailable, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mk_call;
    use quorate_domain::inventory::{Transport, sample};

    /// A call to a host that cannot be reached must fail as `Unavailable`. A timeout would mean that the action ran too
    /// long on the host, and a run would then not wait for the host to return.
    /// Covers requirements A2, E22 (tests/README.md).
    #[tokio::test]
    async fn unreachable_host_is_not_a_timeout() {
        let script = "echo 'ssh: connect to host h port 22: No route to host' >&2; exit 255";
        let mut cluster = sample::cluster(["m1"]);
        for host in cluster.hosts.values_mut() {
            host.transport = Transport::Agent(["/bin/sh", "-c", script].map(str::to_owned).into());
        }
        let call = mk_call("host.service.stop", &[("member", Value::str("m1"))]);
        let failure =
            perform_call(&cluster, &call, &Value::Null, &Deadline::after(REMOTE_READ_TIMEOUT))
                .await
                .unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Unavailable, "{failure}");
    }
}

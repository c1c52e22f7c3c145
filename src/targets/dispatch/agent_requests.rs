//! Lists every request that an agent answers.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::{
    catalogue::registry,
    deadline::{self, Deadline},
    route,
};
use crate::{
    epoch::{self, LeaderStamp, StampedRequest, record},
    etcd::{self, preflight, snapshot::transfer},
    host::{
        self, questions,
        remote::{
            HostAllowlists, HostRequest, Requirement, briefing::LoadedAgentCluster, features,
            frame::AgentRequestFrame,
        },
    },
};
use quorate_domain::{
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

const REQUESTS: &[RequestType] = &[
    RequestType::of::<questions::ReadDataState>(),
    RequestType::of::<questions::ReadRevisions>(),
    RequestType::of::<questions::ReadLastExit>(),
    RequestType::of::<questions::ReadProcess>(),
    RequestType::of::<questions::VerifyProcessRequest>(),
    RequestType::of::<questions::IsMasked>(),
    RequestType::of::<questions::ReadBackupFreeSpace>(),
    RequestType::of::<etcd::probe::peer_connectivity::MemberDiagnosticsRequest>(),
    RequestType::of::<etcd::claims::ClaimRequest>(),
    RequestType::of::<etcd::built::ReadBuiltClusterId>(),
    RequestType::of::<etcd::actions::HashSnapshot>(),
    RequestType::of::<etcd::snapshot::backups::NewestBackup>(),
    RequestType::of::<transfer::VerifyBackup>(),
    RequestType::of::<transfer::ReadBackup>(),
    RequestType::of::<transfer::WriteBackup>(),
    RequestType::of::<transfer::CommitBackup>(),
    RequestType::of::<etcd::snapshot::file::AdoptSnapshot>(),
    RequestType::of::<etcd::snapshot::listing::ListBackups>(),
    RequestType::of::<preflight::hosts::ReadTools>(),
    RequestType::of::<preflight::HostPreflightRequest>(),
    RequestType::of::<host::node::look::HostProbeRequest>(),
    RequestType::of::<host::detect::DetectInstallation>(),
    RequestType::of::<host::identity::ReadIdentity>(),
    RequestType::of::<host::actions::system_logs::SystemLogsRequest>(),
    RequestType::of::<host::actions::reboot::RebootRequest>(),
    RequestType::of::<host::storage::cleanup::RemoveRetainedFiles>(),
    RequestType::of::<epoch::takeover::RaiseEpoch>(),
    RequestType::of::<route::BeforeStateRequest>(),
    RequestType::of::<route::ActRequest>(),
    RequestType::of::<route::ProbeEffectRequest>(),
];

/// A [`HostRequest`] type in a form that can be listed.
struct RequestType {
    name: &'static str,
    requirement: Requirement,
    handle: fn(IncomingRequest<'_>) -> BoxFuture<'_, Result<Json, Failure>>,
}

impl RequestType {
    const fn of<Q: HostRequest>() -> Self {
        Self {
            name: Q::NAME,
            requirement: Q::REQUIREMENT,
            handle: |incoming| Box::pin(handle_typed_request::<Q>(incoming)),
        }
    }
}

/// A request that an agent has received and not yet decoded.
struct IncomingRequest<'a> {
    cluster: &'a Cluster,
    limits: Option<&'a HostAllowlists>,
    frame: AgentRequestFrame,
    stamp: Option<LeaderStamp>,
    cancelled: CancellationToken,
}

/// The features of this program as an agent whose requirement is `selected`.
fn select_features(selected: impl Fn(Requirement) -> bool) -> BTreeSet<String> {
    let requests = REQUESTS.iter().map(|request| (request.name, request.requirement));
    let requests = requests.chain([(epoch::EPOCH_REQUEST_NAME, Requirement::WithReplicas)]);
    let actions = registry()
        .actions()
        .filter(|action| action.runs_on_member_host && selected(action.requirement));
    requests
        .filter(|(_, requirement)| selected(*requirement))
        .map(|(name, _)| name.to_owned())
        .chain(actions.flat_map(|action| features::action_features(&action.spec)))
        .collect()
}

/// The features that this program advertises as an agent.
pub(crate) fn supported_features() -> BTreeSet<String> {
    select_features(|_| true)
}

/// The features that this server requires of an agent.
pub(crate) fn needed_features() -> BTreeSet<String> {
    select_features(|requirement| match requirement {
        Requirement::Always => true,
        Requirement::WithReplicas => epoch::leader().is_some(),
        Requirement::Never => false,
    })
}

/// Handles a request on the agent's host. A mutating request is answered only after all of its work has ended, even if
/// it is cancelled.
pub async fn handle_request(
    loaded: &LoadedAgentCluster,
    limits: Option<&HostAllowlists>,
    frame: AgentRequestFrame,
    cancelled: CancellationToken,
) -> Result<Json, Failure> {
    let (frame, stamp) = if frame.question == epoch::EPOCH_REQUEST_NAME {
        let StampedRequest { stamp, question, with } =
            serde_json::from_value(frame.with).map_err(|error| {
                Failure::new(ErrorKind::Invalid, format!("malformed epoch: {error}"))
            })?;
        (AgentRequestFrame { question, with, ..frame }, Some(stamp))
    } else {
        (frame, None)
    };
    let Some(request) = REQUESTS.iter().find(|request| request.name == frame.question) else {
        let message = format!("this agent does not support the request {:?}", frame.question);
        return Err(Failure::new(ErrorKind::Invalid, message));
    };
    let cluster = &loaded.cluster;
    (request.handle)(IncomingRequest { cluster, limits, frame, stamp, cancelled }).await
}

async fn handle_typed_request<Q: HostRequest>(
    incoming: IncomingRequest<'_>,
) -> Result<Json, Failure> {
    let IncomingRequest { cluster, limits, frame, stamp, cancelled } = incoming;
    let malformed = |error: serde_json::Error| {
        Failure::new(
            ErrorKind::Invalid,
            format!("malformed agent message for {}: {error}", Q::NAME),
        )
    };
    let request: Q = serde_json::from_value(frame.with).map_err(malformed)?;
    let narrowed = limits.map(|limits| limits.enforce(cluster, &request)).transpose()?;
    let cluster = narrowed.as_ref().unwrap_or(cluster);
    let deadline = Deadline::after(frame.limit).with_cancellation(cancelled);
    let _admission = match &stamp {
        Some(stamp) => tokio::select! {
            admission = record::admit_request(cluster, limits, stamp, Q::NAME) => Some(admission?),
            cut_off = deadline.wait_for_expiry() => {
                let message = format!("a former leader's request or the disk blocks the epoch: {}", cut_off.message);
                return Err(Failure { message, still_running: true, ..cut_off });
            }
        },
        None => None,
    };
    let work = request.execute_locally(cluster, frame.limit);
    let answer = if Q::HAS_SIDE_EFFECTS {
        deadline::run_effect(&deadline, work).await
    } else {
        tokio::select! {
            answer = work => answer,
            cut_off = deadline.wait_for_expiry() => Err(cut_off),
        }
    };
    serde_json::to_value(answer?).map_err(malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        dispatch::route::ActRequest,
        host::{actions::reboot::RebootRequest, remote::Access},
    };

    #[test]
    fn older_agent_may_lack_reboot_requests() {
        let (supported, needed) = (supported_features(), needed_features());
        for name in ["identity", "system_logs", "reboot"] {
            assert!(supported.contains(name) && !needed.contains(name), "{name}");
        }
    }

    #[test]
    fn older_agent_may_lack_certificate_actions() {
        let (supported, needed) = (supported_features(), needed_features());
        for name in [
            "host.certificates.inspect",
            "host.certificates.renew",
            "host.service.await_ready",
            "etcd.prune_backups",
        ] {
            assert!(supported.contains(name), "{name}");
            assert!(!needed.iter().any(|feature| feature.starts_with(name)), "{name}");
        }
    }

    /// Only the restrictions are checked. The request is never executed.
    #[test]
    fn restricted_host_must_allow_kubeadm_files() {
        use quorate_domain::{
            inventory::{Etcd, sample},
            rules::expr::Value,
        };
        let cluster = Cluster { etcd: Etcd::unconfigured(), ..sample::cluster(["m1"]) };
        for action in ["host.certificates.inspect", "host.certificates.renew"] {
            let call = crate::testing::mk_call(action, &[("member", Value::str("m1"))]);
            let request = ActRequest::new(call, Value::Null, Vec::new());
            let check = |path: &str| {
                let Access::Etcd { programs, .. } = request.access() else { panic!("{action}") };
                let paths = vec![path.into()];
                let limits = HostAllowlists { paths, programs, ..HostAllowlists::default() };
                limits.enforce(&cluster, &request).map(drop).map_err(|error| error.kind)
            };
            assert_eq!(check("/etc/kubernetes/manifests"), Err(ErrorKind::Denied));
            assert_eq!(check("/etc/kubernetes"), Ok(()));
        }
    }

    /// Only the restrictions are checked. The request is never executed.
    #[test]
    fn restricted_host_must_allow_reboot() {
        let cluster = quorate_domain::inventory::sample::cluster(["m1"]);
        let request = serde_json::json!({"expected_boot": uuid::Uuid::nil()});
        let request: RebootRequest = serde_json::from_value(request).unwrap();
        let check = |may_reboot| {
            let limits = HostAllowlists { may_reboot, ..HostAllowlists::default() };
            limits.enforce(&cluster, &request).map(drop).map_err(|error| error.kind)
        };
        assert_eq!((check(false), check(true)), (Err(ErrorKind::Denied), Ok(())));
    }
}

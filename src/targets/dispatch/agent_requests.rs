//! Lists every request that an agent answers.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::{
    catalogue::{catalogue, registry},
    deadline::{self, Deadline},
    route::{ActRequest, BeforeStateRequest, ProbeEffectRequest},
};
use crate::{
    epoch::{self, LeaderStamp, StampedRequest, record, takeover::RaiseEpoch},
    etcd::{
        actions::HashSnapshot,
        built::ReadBuiltClusterId,
        claims::ClaimRequest,
        preflight::{HostPreflightRequest, hosts::ReadTools},
        probe::peer_connectivity::MemberDiagnosticsRequest,
        snapshot::{
            backups::NewestBackup,
            transfer::{CommitBackup, ReadBackup, VerifyBackup, WriteBackup},
        },
    },
    host::{
        actions::{OPTIONAL_ACTIONS, reboot::RebootRequest, system_logs::SystemLogsRequest},
        detect::DetectInstallation,
        identity::ReadIdentity,
        node::look::HostProbeRequest,
        questions::{
            IsMasked, ReadBackupFreeSpace, ReadDataState, ReadLastExit, ReadProcess, ReadRevisions,
            VerifyProcessRequest,
        },
        remote::{
            HostAllowlists, HostRequest, briefing::LoadedAgentCluster, features,
            frame::AgentRequestFrame,
        },
        storage::cleanup::RemoveRetainedFiles,
    },
};
use quorate_domain::{
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// Calls a macro with every request type.
macro_rules! with_requests {
    ($then:ident) => {
        $then!(
            ReadDataState,
            ReadRevisions,
            ReadLastExit,
            ReadProcess,
            VerifyProcessRequest,
            MemberDiagnosticsRequest,
            IsMasked,
            HostProbeRequest,
            ReadBackupFreeSpace,
            ClaimRequest,
            ReadBuiltClusterId,
            ReadTools,
            HashSnapshot,
            NewestBackup,
            VerifyBackup,
            ReadBackup,
            WriteBackup,
            CommitBackup,
            HostPreflightRequest,
            DetectInstallation,
            ReadIdentity,
            SystemLogsRequest,
            RebootRequest,
            RaiseEpoch,
            RemoveRetainedFiles,
            BeforeStateRequest,
            ActRequest,
            ProbeEffectRequest
        )
    };
}

/// The features that this program advertises as an agent.
pub(crate) fn supported_features() -> BTreeSet<String> {
    macro_rules! names {
        ($($request:ty),+) => { [$(<$request>::NAME.to_owned()),+] };
    }
    let catalogue = catalogue();
    let is_on_host =
        |name: &str| registry().get(name).is_some_and(super::action::Action::runs_on_member_host);
    let actions = catalogue.values().filter(|spec| is_on_host(spec.name));
    actions
        .flat_map(features::action_features)
        .chain(with_requests!(names))
        .chain([epoch::EPOCH_REQUEST_NAME.to_owned()])
        .collect()
}

/// The requests that an agent may lack without counting as outdated. Sending one to such an agent fails, and asks for
/// an upgrade.
const OPTIONAL_REQUESTS: [&str; 3] =
    [ReadIdentity::NAME, SystemLogsRequest::NAME, RebootRequest::NAME];

/// The features that this server requires of an agent.
pub(crate) fn needed_features() -> BTreeSet<String> {
    let mut features = supported_features();
    features.retain(|feature| !OPTIONAL_REQUESTS.contains(&feature.as_str()));
    features.retain(|feature| !OPTIONAL_ACTIONS.iter().any(|name| feature.starts_with(name)));
    if epoch::leader().is_none() {
        features.retain(|feature| {
            ![epoch::EPOCH_REQUEST_NAME, RaiseEpoch::NAME].contains(&feature.as_str())
        });
    }
    features
}

/// Handles a request on the agent's host. A mutating request is answered only after all of its work has ended, even if
/// it is cancelled.
pub async fn handle_request(
    known: &LoadedAgentCluster,
    limits: Option<&HostAllowlists>,
    ask: AgentRequestFrame,
    cancelled: CancellationToken,
) -> Result<Json, Failure> {
    let (ask, stamp) = if ask.question == epoch::EPOCH_REQUEST_NAME {
        let StampedRequest { stamp, question, with } =
            serde_json::from_value(ask.with).map_err(|error| {
                Failure::new(ErrorKind::Invalid, format!("malformed epoch: {error}"))
            })?;
        (AgentRequestFrame { question, with, ..ask }, Some(stamp))
    } else {
        (ask, None)
    };
    macro_rules! answer {
        ($($question:ty),+) => {
            match ask.question.as_str() {
                $(<$question>::NAME => handle_typed_request::<$question>(known, limits, ask.with, stamp, ask.limit, cancelled).await,)+
                other => {
                    let message = format!("this agent does not support the request {other:?}");
                    Err(Failure::new(ErrorKind::Invalid, message))
                }
            }
        };
    }
    with_requests!(answer)
}

async fn handle_typed_request<Q: HostRequest>(
    known: &LoadedAgentCluster,
    limits: Option<&HostAllowlists>,
    with: Json,
    stamp: Option<LeaderStamp>,
    limit: Duration,
    cancelled: CancellationToken,
) -> Result<Json, Failure> {
    let garbled = |error: serde_json::Error| {
        Failure::new(
            ErrorKind::Invalid,
            format!("malformed agent message for {}: {error}", Q::NAME),
        )
    };
    let question: Q = serde_json::from_value(with).map_err(garbled)?;
    let narrowed =
        limits.map(|limits| enforce_host_limits(limits, &known.cluster, &question)).transpose()?;
    let cluster = narrowed.as_ref().unwrap_or(&known.cluster);
    let deadline = Deadline::after(limit).with_cancellation(cancelled);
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
    let work = question.execute_locally(cluster, limit);
    let answer = if Q::HAS_SIDE_EFFECTS {
        deadline::run_effect(&deadline, work).await
    } else {
        tokio::select! {
            answer = work => answer,
            cut_off = deadline.wait_for_expiry() => Err(cut_off),
        }
    };
    serde_json::to_value(answer?).map_err(garbled)
}

/// Checks a request against the restrictions in the host's `agent.yaml`, and returns the cluster's inventory entry
/// reduced to what they allow.
fn enforce_host_limits<Q: HostRequest>(
    limits: &HostAllowlists,
    cluster: &Cluster,
    question: &Q,
) -> Result<Cluster, Failure> {
    if Q::REBOOTS_HOST {
        limits.check_reboot()?;
    }
    if let Some(services) = question.affected_services() {
        let named =
            services.iter().filter_map(|(host, name)| cluster.hosts.get(host)?.services.get(name));
        named.into_iter().try_for_each(|service| limits.check_service(service))?;
    } else {
        limits.check_members(cluster, &question.affected_members())?;
        question.programs_to_run().iter().try_for_each(|program| limits.check_program(program))?;
        question.paths_to_use().iter().try_for_each(|path| limits.check_path(path))?;
        question.etcd_flags_to_set().iter().try_for_each(|name| limits.check_etcd_flag(name))?;
    }
    Ok(limits.without_disallowed_services(cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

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
        for name in OPTIONAL_ACTIONS {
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
                let (paths, programs) = (vec![path.into()], request.programs_to_run());
                let limits = HostAllowlists { paths, programs, ..HostAllowlists::default() };
                enforce_host_limits(&limits, &cluster, &request)
                    .map(drop)
                    .map_err(|error| error.kind)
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
            enforce_host_limits(&limits, &cluster, &request).map(drop).map_err(|error| error.kind)
        };
        assert_eq!((check(false), check(true)), (Err(ErrorKind::Denied), Ok(())));
    }
}

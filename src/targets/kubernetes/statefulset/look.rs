//! Probes members through Kubernetes: pods give the process readings, and volumes give the data readings.
//!
//! No files are visible here. Data counts as present while its volume is bound, and as permanently lost only when the
//! volume is deleted, because a retained volume can be bound again. A pod's status is only as recent as its kubelet's
//! last report, so it is trusted only while that kubelet renews its lease.

use std::time::Duration;

use futures::future::{join, join_all};
use serde::Deserialize;
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};

use super::set::{LiveStatefulSet, container_status};
use crate::{clock::now, kubernetes::api, net::http::RequestFailure};
use quorate_domain::{
    base::time::Time,
    etcd::probe::{
        evidence::{DataDirReading, DataState, EvidenceByMember, Process},
        reading::{ReadingValue, UnknownReadingCause},
        source_history::Volume,
    },
    inventory::{Cluster, Member},
    rules::action::{ErrorKind, Failure},
};

/// A container whose current and previous runs are both shorter than this is crash-looping, and does not count as
/// alive.
const CRASH_LOOP_THRESHOLD: Duration = Duration::from_secs(15);

/// The process and data readings of each member, in inventory order. The process is `None` if only volumes were
/// requested.
pub(crate) type PodReadings =
    Vec<(Option<ReadingValue<Option<Process>>>, ReadingValue<DataDirReading>)>;

fn unknown_answer<T>(cause: UnknownReadingCause, detail: impl Into<String>) -> ReadingValue<T> {
    ReadingValue::Unknown { cause, detail: detail.into().into() }
}

fn unknown_from_failure<T>(failure: &Failure) -> ReadingValue<T> {
    let cause = if failure.kind == ErrorKind::Denied {
        UnknownReadingCause::Auth
    } else {
        UnknownReadingCause::Timeout
    };
    unknown_answer(cause, failure.message.as_str())
}

/// Queries all members concurrently. Returns nothing unless the members are pods.
pub(crate) async fn probe_member_pods(cluster: &Cluster, with_pods: bool) -> PodReadings {
    if cluster.hosting_cluster.is_none() {
        return Vec::new();
    }
    let (members, limit) = (cluster.etcd.hosted_members(), cluster.probe_timeout);
    let asked = Box::pin(async {
        let set = &LiveStatefulSet::fetch(cluster).await?;
        let each = members.iter().map(|member| async move {
            let pod =
                async { if with_pods { Some(probe_process(set, member).await) } else { None } };
            let (pod, data) = join(pod, probe_data_volume(set, member)).await;
            let pod = pod.map(|pod| pod.unwrap_or_else(|failure| unknown_from_failure(&failure)));
            (pod, data.unwrap_or_else(|failure| unknown_from_failure(&failure)))
        });
        Ok(join_all(each).await)
    });
    let pods = tokio::time::timeout(limit, asked).await;
    let pods = pods.unwrap_or_else(|_| {
        Err(RequestFailure::timed_out(limit).to_failure("querying Kubernetes"))
    });
    pods.unwrap_or_else(|failure| {
        members
            .iter()
            .map(|_| {
                (with_pods.then(|| unknown_from_failure(&failure)), unknown_from_failure(&failure))
            })
            .collect()
    })
}

/// Merges the pod and volume readings into the members' evidence. The cluster's persistent volumes are listed
/// too, to show whether a volume was deleted, but only while some member reports no leader.
pub(crate) async fn merge_pod_readings(
    cluster: &Cluster,
    pods: PodReadings,
    members: &mut EvidenceByMember,
) {
    let is_led = |name: &str| members.get(name)?.client.value()?.leader;
    let is_healthy =
        cluster.etcd.hosted_members().iter().all(|member| is_led(member.name.as_str()).is_some());
    let is_asked = !is_healthy && pods.iter().any(|(process, _)| process.is_some());
    let listed = async { if is_asked { Box::pin(list_volume_names(cluster)).await } else { None } };
    let attached = tokio::time::timeout(cluster.probe_timeout, listed).await.ok().flatten();
    for (member, (process, mut data)) in cluster.etcd.hosted_members().iter().zip(pods) {
        let Some(readings) = members.get_mut(&member.name) else { continue };
        if let ReadingValue::Known(data) = &mut data {
            data.attached_file_systems.clone_from(&attached);
        }
        readings.data.answer = data;
        match process {
            Some(ReadingValue::Known(shown))
                if shown.is_none() && readings.client.value().is_some() =>
            {
                readings.process.answer = unknown_answer(
                    UnknownReadingCause::UntrustedSource,
                    "the kubelet has not yet reported the container as running",
                );
            }
            Some(process) => readings.process.answer = process,
            None => {}
        }
    }
}

fn parse_time(text: &Json) -> Option<Time> {
    text.as_str()?.parse().ok()
}

impl LiveStatefulSet<'_> {
    /// The pod's node, if its kubelet's lease has expired.
    pub(super) async fn node_if_unresponsive<'p>(
        &self,
        pod: &'p Json,
    ) -> Result<Option<&'p str>, Failure> {
        let Some(node) = pod["spec"]["nodeName"].as_str() else { return Ok(None) };
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
        let spec = self.find_at(&path).await?.unwrap_or_default()["spec"].take();
        let lasts = Duration::from_secs(spec["leaseDurationSeconds"].as_u64().unwrap_or(0));
        let is_heard = parse_time(&spec["renewTime"]).is_some_and(|at| now().since(at) <= lasts);
        Ok((!is_heard).then_some(node))
    }
}

async fn probe_process(
    set: &LiveStatefulSet<'_>,
    member: &Member,
) -> Result<ReadingValue<Option<Process>>, Failure> {
    let Some(pod) = set.find_object("pods", member.name.as_str()).await? else {
        return Ok(ReadingValue::known(None));
    };
    if let Some(node) = set.node_if_unresponsive(&pod).await? {
        return Ok(unknown_answer(
            UnknownReadingCause::Stale,
            format!("the kubelet on node {node} is unresponsive"),
        ));
    }
    Ok(process_from_status(container_status(&pod, set.etcd_container()), now()))
}

fn process_from_status(status: &Json, now: Time) -> ReadingValue<Option<Process>> {
    let Some(started) = parse_time(&status["state"]["running"]["startedAt"]) else {
        return ReadingValue::known(None);
    };
    let last = &status["lastState"]["terminated"];
    let last = parse_time(&last["startedAt"]).zip(parse_time(&last["finishedAt"]));
    if last.is_some_and(|(from, until)| until.since(from) < CRASH_LOOP_THRESHOLD)
        && now.since(started) < CRASH_LOOP_THRESHOLD
    {
        return unknown_answer(
            UnknownReadingCause::UntrustedSource,
            "the container is crash-looping",
        );
    }
    // Kubernetes reports no PID. A hash of the container ID distinguishes one start from another just as well.
    let id = Sha256::digest(status["containerID"].to_string());
    ReadingValue::known(Some(Process {
        pid: id.first_chunk().map_or(0, |head| u32::from_be_bytes(*head)),
        started_at: Some(started),
        argv: Vec::new(),
        is_not_accepting_connections: false,
        forces: None,
        clients: Vec::new(),
    }))
}

async fn probe_data_volume(
    set: &LiveStatefulSet<'_>,
    member: &Member,
) -> Result<ReadingValue<DataDirReading>, Failure> {
    let own = match set.volume_claim_name(member) {
        Ok(own) => own,
        Err(why) => return Ok(unknown_answer(UnknownReadingCause::Unsupported, why)),
    };
    let claim = set.find_object("persistentvolumeclaims", &own).await?.unwrap_or_default();
    let bound =
        claim["spec"]["volumeName"].as_str().filter(|_| claim["status"]["phase"] == "Bound");
    let state = if bound.is_some() { DataState::Present } else { DataState::Missing };
    let volumes = vec![Volume::of_claim(&own, bound.unwrap_or_default())];
    Ok(ReadingValue::known(DataDirReading {
        is_only_volume_checked: true,
        ..DataDirReading::from_state(state, bound.map(str::to_owned), volumes)
    }))
}

#[derive(Deserialize)]
struct ListedVolume {
    metadata: VolumeMetadata,
}

#[derive(Deserialize)]
struct VolumeMetadata {
    name: String,
}

/// The names of all persistent volumes, or `None` if they cannot be listed.
async fn list_volume_names(cluster: &Cluster) -> Option<Vec<String>> {
    let (set, mut all) = (LiveStatefulSet::fetch(cluster).await.ok()?, Vec::new());
    let take = |volume: ListedVolume| all.push(volume.metadata.name);
    let path = "/api/v1/persistentvolumes";
    api::list_paginated(&set.server.client, path, 500, cluster.probe_timeout, take).await.ok()?;
    Some(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Covers requirement E19 (tests/README.md).
    #[test]
    fn crash_looping_container_is_not_alive() {
        let at = |second: u8| format!("2026-01-02T03:04:{second:02}Z");
        let seen = |ended: u8, now: u8| {
            let last = json!({"terminated": {"startedAt": at(0), "finishedAt": at(ended)}});
            let status = json!({"state": {"running": {"startedAt": at(30)}}, "lastState": last});
            matches!(process_from_status(&status, at(now).parse().unwrap()), ReadingValue::Known(one) if one.is_some())
        };
        assert_eq!([seen(1, 31), seen(1, 50), seen(20, 31)], [false, true, true]);
        assert_eq!(
            process_from_status(&json!({"state": {"waiting": {}}}), Time(0)),
            ReadingValue::known(None)
        );
    }
}

//! Events beside what they are about, for whoever looks at Kubernetes and not at quorate.
//!
//! One is told again by its count, as controllers do: it has the same name for as long as it says the same. The API
//! server may be what was repaired, so one that does not get through is tried until whoever waits gives up.

use std::time::Duration;

use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};

use super::{
    objects::{Refusal, Server, find, name},
    statefulset,
};
use crate::monitoring::notice::{About, Notice};
use quorate_domain::{
    base::time::Time,
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

const GROUP: &str = "/apis/events.k8s.io/v1/namespaces";
/// Events of what has no namespace stand in this one, as those of kubelets do.
const OF_NODES: &str = "default";
/// Where the control plane is.
const OF_CLUSTER: &str = "kube-system";
/// Longest note that the API takes, in bytes.
const NOTE_MAX: usize = 1024;
/// Between two tries.
const AGAIN: Duration = Duration::from_secs(5);

/// Tells it, as soon as an API server takes it; at once where it is refused for good.
pub(super) async fn announce(cluster: &Cluster, notice: &Notice) -> Result<(), Failure> {
    loop {
        match try_to_tell(cluster, notice).await {
            // also a server that is up again may lack what it needs for a moment
            Err(refusal) if may_pass(&refusal) => {
                tokio::time::sleep(AGAIN).await;
            }
            told => return told.map_err(Failure::from),
        }
    }
}

fn may_pass(refusal: &Refusal) -> bool {
    let kind = refusal.failure.kind;
    refusal.code() == 429 || matches!(kind, ErrorKind::Unavailable | ErrorKind::Timeout)
}

async fn try_to_tell(cluster: &Cluster, notice: &Notice) -> Result<(), Refusal> {
    let (path, namespace) = match (&notice.about, cluster.etcd.stateful_set()) {
        (_, Some(set)) => (statefulset::path(set), set.namespace.as_str()),
        (About::Node(node), None) => {
            (format!("/api/v1/nodes/{}", name(node.as_str()).map_err(Refusal::ours)?), OF_NODES)
        }
        (About::Cluster, None) => (format!("/api/v1/namespaces/{OF_CLUSTER}"), OF_CLUSTER),
    };
    let (server, object) = match find(cluster, &path).await {
        Err(refusal) if refusal.is_absent() => return Ok(()), // nobody would find it there
        found => found?,
    };
    let event = event(notice, &object, namespace);
    let events = format!("{GROUP}/{namespace}/events");
    match server.create(&events, &event).await {
        Err(refusal) if refusal.code() == 409 => {}
        made => return made.map(drop),
    }
    let own = event["metadata"]["name"].as_str().unwrap_or_default();
    again(&server, &format!("{events}/{own}"), notice.at).await
}

/// It happened once more.
async fn again(server: &Server, path: &str, at: Time) -> Result<(), Refusal> {
    let there = match server.get(path).await {
        Err(refusal) if refusal.is_absent() => return Ok(()), // it ended just now
        there => there?,
    };
    let count = |event: &Json| {
        let count = event["series"]["count"].as_i64().unwrap_or(1) + 1;
        Ok(Some(json!({"series": {"count": count, "lastObservedTime": micros(at)}})))
    };
    server.change(path, there, count).await.map(drop).map_err(Refusal::ours)
}

/// As the API wants times of events: with six decimals.
fn micros(at: Time) -> String {
    let text = at.to_string();
    text.strip_suffix('Z').map_or(text.clone(), |text| format!("{text}000Z"))
}

fn event(notice: &Notice, object: &Json, namespace: &str) -> Json {
    let (own, uid) = (&object["metadata"]["name"], &object["metadata"]["uid"]);
    let said = format!("{uid} {} {}", notice.reason, notice.note);
    let digest = Sha256::digest(said.as_bytes());
    let digest = digest.iter().take(8).fold(0_u64, |all, byte| (all << 8) | u64::from(*byte));
    let end = notice.note.floor_char_boundary(NOTE_MAX);
    json!({
        "metadata": {"name": format!("quorate.{digest:016x}"), "namespace": namespace},
        "eventTime": micros(notice.at),
        "type": if notice.is_warning { "Warning" } else { "Normal" },
        "reason": notice.reason,
        "action": "Repair",
        "note": &notice.note[..end],
        "regarding": {
            "apiVersion": object["apiVersion"], "kind": object["kind"], "name": own, "uid": uid,
            "namespace": object["metadata"]["namespace"],
        },
        "reportingController": "quorate.dev/quorate",
        "reportingInstance": "quorate",
    })
}

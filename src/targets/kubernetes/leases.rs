//! The leases that kubelets renew.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use serde::Deserialize;

use super::api;
use crate::{domain::node::evidence::Lease, targets::http::Silence};

const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Leases of one page: twice the largest cluster that there may be, so that a look is one request. Each is 1 KB.
const PAGE: u32 = 10_000;
/// What kubelets ask for unless they are told otherwise.
const LASTS: u64 = 40;

#[derive(Deserialize)]
struct Object {
    metadata: Meta,
    spec: Option<Spec>,
}

#[derive(Deserialize)]
struct Meta {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    renew_time: Option<Timestamp>,
    lease_duration_seconds: Option<u64>,
}

/// All of them, as they are now.
pub(super) async fn list(client: &Client, limit: Duration) -> Result<Vec<Lease>, Silence> {
    let mut leases = Vec::new();
    let take = |object: Object| {
        let Some(Spec { renew_time: Some(at), lease_duration_seconds }) = object.spec else {
            return;
        };
        let lasts = Duration::from_secs(lease_duration_seconds.unwrap_or(LASTS));
        let (node, renewed) = (object.metadata.name.into(), at.as_microsecond());
        leases.push(Lease { node, renewed, lasts });
    };
    api::list(client, PATH, PAGE, limit, take).await?;
    Ok(leases)
}

//! The leases that kubelets renew.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use kube::Client;
use serde::Deserialize;

use super::api;
use crate::net::http::Silence;
use quorate_domain::node::evidence::Lease;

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

/// Each kubelet writes its own. Whatever the API server takes is read: one that is not would hide all the others.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    renew_time: Option<String>,
    lease_duration_seconds: Option<i64>,
}

/// All of them, as they are now.
pub(super) async fn list(client: &Client, limit: Duration) -> Result<Vec<Lease>, Silence> {
    let mut leases = Vec::new();
    let take = |object: Object| {
        let Some(Spec { renew_time: Some(at), lease_duration_seconds }) = object.spec else {
            return;
        };
        let lasts = lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let lasts = Duration::from_secs(lasts.unwrap_or(LASTS));
        let mut digest = DefaultHasher::new();
        at.hash(&mut digest);
        let (node, renewed) = (object.metadata.name.into(), digest.finish().cast_signed());
        leases.push(Lease { node, renewed, lasts });
    };
    api::list(client, PATH, PAGE, limit, take).await?;
    Ok(leases)
}

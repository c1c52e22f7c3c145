//! Reads the node leases that kubelets renew.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use kube::Client;
use serde::Deserialize;

use super::api;
use crate::net::http::RequestFailure;
use quorate_domain::node::evidence::Lease;

const NODE_LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The page size: twice the largest supported cluster, so that a probe needs one request. Each lease is 1 KB.
const PAGE_SIZE: u32 = 10_000;
/// The kubelet's default lease duration, in seconds.
const DEFAULT_LEASE_SECONDS: u64 = 40;

#[derive(Deserialize)]
struct RawLease {
    metadata: RawLeaseMeta,
    spec: Option<RawLeaseSpec>,
}

#[derive(Deserialize)]
struct RawLeaseMeta {
    name: String,
}

/// A lease's spec, which its kubelet writes. It must parse anything that the API server accepts, because one bad lease
/// would fail the whole list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawLeaseSpec {
    renew_time: Option<String>,
    lease_duration_seconds: Option<i64>,
}

/// Lists the current node leases.
pub(super) async fn list(client: &Client, limit: Duration) -> Result<Vec<Lease>, RequestFailure> {
    let mut leases = Vec::new();
    let take = |object: RawLease| {
        let Some(RawLeaseSpec { renew_time: Some(at), lease_duration_seconds }) = object.spec
        else {
            return;
        };
        let lasts = lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let lasts = Duration::from_secs(lasts.unwrap_or(DEFAULT_LEASE_SECONDS));
        let mut digest = DefaultHasher::new();
        at.hash(&mut digest);
        let (node, renewed) = (object.metadata.name.into(), digest.finish().cast_signed());
        leases.push(Lease { node, renewal_digest: renewed, duration: lasts });
    };
    api::list_paginated(client, NODE_LEASES_PATH, PAGE_SIZE, limit, take).await?;
    Ok(leases)
}

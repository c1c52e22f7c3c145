//! Divides a webhook's alerts among the shards. It is acknowledged only when every part is durable.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Bytes,
    extract::{Request, State},
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::{Replica, ShardPlacement, require_peer};
use crate::{
    ApiState, RESPONSE_TIMEOUT, auth::webhook::SignatureReservation, error::Refusal,
    routes::webhook, server::request_limits::RequestClass,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    base::time::Time,
    incident::owners::{ClusterMatcherIndex, Owner},
};
use quorate_explain::DeliveryReceipt;

pub(crate) const REPLICA_ALERTS_PATH: &str = "/-/replica/alerts";

/// A parsed alert: labels, whether it fires, start and end in milliseconds, whether it is silenced, and annotations.
#[derive(Serialize, Deserialize)]
struct ForwardedAlert<S>(Vec<(S, S)>, bool, i64, Option<i64>, Option<bool>, Option<Labels>);

fn encode(alert: &Incoming) -> ForwardedAlert<&str> {
    let Incoming { labels, firing, starts_at, ends_at, silenced, annotations } = alert;
    ForwardedAlert(
        labels.iter().collect(),
        *firing,
        starts_at.0,
        ends_at.map(|end| end.0),
        *silenced,
        annotations.clone(),
    )
}

fn decode(
    ForwardedAlert(labels, firing, start, end, silenced, annotations): ForwardedAlert<String>,
) -> Incoming {
    Incoming {
        labels: Labels::new(labels),
        firing,
        starts_at: Time(start),
        ends_at: end.map(Time),
        silenced,
        annotations,
    }
}

fn shard_of<'p>(
    placement: &'p ShardPlacement,
    owners: &ClusterMatcherIndex,
    alert: &Incoming,
) -> &'p str {
    match (placement.shards().len() > 1).then(|| owners.owner(&alert.labels)) {
        Some(Owner::Cluster(name)) => placement.shard_of(name.as_str()),
        _ => placement.fallback_shard(),
    }
}

/// Sends each alert to its cluster's shard for storing. If one shard fails, the others still store their alerts.
pub(crate) async fn distribute(
    api: &ApiState,
    replica: &Replica,
    alerts: Vec<Incoming>,
    signature: Option<&SignatureReservation>,
    guard: impl Send + Sync + 'static,
) -> Result<DeliveryReceipt, Refusal> {
    if let Some(signature) = signature {
        signature.check_unused_across_replicas(&*replica.fleet.shared).await?;
    }
    let (placement, owners) = (replica.fleet.placement(), api.handle.state().alerts.owners());
    let mut parts = BTreeMap::<&str, Vec<Incoming>>::new();
    for alert in alerts {
        parts.entry(shard_of(&placement, &owners, &alert)).or_default().push(alert);
    }
    let (guard, mut storing) = (&Arc::new(guard), Vec::new());
    for (shard, alerts) in parts {
        storing.push(async move {
            if replica.leads(shard) {
                webhook::store_alerts(api, alerts, guard.clone()).await
            } else {
                forward(replica, shard, &alerts).await
            }
        });
    }
    let mut total = DeliveryReceipt { accepted: 0, unmatched: 0, unheard: 0, invalid: 0 };
    for receipt in join_all(storing).await {
        // A 4xx would make the sender drop the alerts.
        let receipt = receipt.map_err(|refusal| Refusal::Unavailable(refusal.message().into()))?;
        total.accepted += receipt.accepted;
        total.unmatched += receipt.unmatched;
        total.unheard += receipt.unheard;
    }
    if let Some(signature) = signature {
        signature.mark_used_across_replicas(&*replica.fleet.shared).await?;
    }
    Ok(total)
}

async fn forward(
    replica: &Replica,
    shard: &str,
    alerts: &[Incoming],
) -> Result<DeliveryReceipt, Refusal> {
    let body = serde_json::to_vec(&alerts.iter().map(encode).collect::<Vec<_>>());
    let body = Bytes::from(body.map_err(|error| Refusal::unusable(error.to_string()))?);
    replica.post_to_shard(shard, REPLICA_ALERTS_PATH, body, RESPONSE_TIMEOUT).await
}

/// Receives this shard's part from another replica.
pub(crate) async fn receive(
    State(api): State<Arc<ApiState>>,
    mut request: Request,
) -> Result<Json<DeliveryReceipt>, Refusal> {
    require_peer(&api, &mut request)?;
    let _permit = api.request_limits.try_acquire(RequestClass::Webhook)?;
    let (parts, body) = request.into_parts();
    let body = api
        .body_budget
        .read_body(&parts.headers, body, api.settings().webhook_bodies_max, &mut 0)
        .await?;
    let alerts: Vec<_> = serde_json::from_slice(&body.bytes)
        .map_err(|error| Refusal::unusable(error.to_string()))?;
    let alerts: Vec<_> = alerts.into_iter().map(decode).collect();
    let is_ours = api.replica().is_some_and(|replica| {
        let (placement, owners) = (replica.fleet.placement(), api.handle.state().alerts.owners());
        alerts.iter().all(|alert| replica.leads(shard_of(&placement, &owners, alert)))
    });
    if !is_ours {
        return Err(Refusal::Unavailable(
            "The replicas disagree about an alert's shard. Give all replicas the same inventory."
                .into(),
        ));
    }
    webhook::store_alerts(&api, alerts, body).await.map(Json)
}

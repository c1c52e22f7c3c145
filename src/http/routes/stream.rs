//! `GET /api/v1/stream` sends committed changes as server-sent events.
//!
//! An event names what changed, and the client reads the object again. A client that is new or too far behind gets
//! `resync`. Otherwise the stream continues after its `Last-Event-ID` without a gap.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{Query, State, rejection::QueryRejection},
    http::HeaderMap,
    response::{
        IntoResponse,
        sse::{Event, Sse},
    },
};
use futures::{
    future::ready,
    stream::{self, StreamExt as _},
};
use serde::{Deserialize, Serialize};

use crate::{
    ApiState,
    auth::identity::{BrowserUser, CallerIdentity},
    error::Refusal,
    server::{connections::BusyGuard, request_limits::RequestPermit, serve::VerifiedClientCert},
};
use quorate_domain::base::id::ClusterName;
use quorate_engine::report::feed::{FeedEvent, FeedSubscription, SubscriptionItem};

/// The idle time after which a keep-alive comment is sent. Proxies close connections that are idle for a minute, and a
/// disconnected client is only detected by a write.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The reconnection delay that clients are asked to use.
const RECONNECT_DELAY: Duration = Duration::from_secs(3);

/// The data of an event.
#[derive(Serialize)]
struct StreamEventData<'a> {
    at: String,
    kind: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a str>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ids: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<usize>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct StreamQuery {
    /// Omit the events of other clusters. Events that name no cluster are always sent.
    cluster: Option<String>,
}

/// Follow changes as server-sent events.
#[utoipa::path(
    get, path = "/api/v1/stream", security(("token" = ["viewer"])),
    params(StreamQuery), responses((status = OK, body = String, content_type = "text/event-stream"))
)]
pub(crate) async fn stream(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    query: Result<Query<StreamQuery>, QueryRejection>,
    certified: Option<Extension<VerifiedClientCert>>,
    Extension(place): Extension<RequestPermit>,
    working: Option<Extension<Arc<BusyGuard>>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Refusal> {
    let Query(query) = query.map_err(|error| Refusal::Usage(error.body_text()))?;
    // Our event ids are numbers. A client that sends any other id gets `resync`.
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let follower = api.handle.state().feed.subscribe(last);
    let first = stream::once(async { vec![Event::default().retry(RECONNECT_DELAY)] });
    let rest =
        stream::unfold((follower, query, (place, working)), |(mut follower, query, held)| async {
            let next =
                tokio::time::timeout(KEEP_ALIVE_INTERVAL, next_events(&mut follower, &query)).await;
            let events = next.unwrap_or_else(|_| Some(vec![Event::default().comment("")]))?;
            Some((events, (follower, query, held)))
        });
    let rest = rest.take_while(move |_| {
        ready(if identity.is_browser() {
            matches!(BrowserUser::authenticate(&api, &headers, certified.is_some()), Ok(Some(_)))
        } else {
            crate::auth::authenticate_reader(&api, &headers).is_ok()
        })
    });
    let events = first.chain(rest).flat_map(stream::iter);
    Ok(Sse::new(events.map(Ok::<_, Infallible>)))
}

/// Waits for events that pass the filter. Returns `None` when the feed ends.
async fn next_events(follower: &mut FeedSubscription, query: &StreamQuery) -> Option<Vec<Event>> {
    let is_wanted = |told: &FeedEvent| {
        told.cluster
            .as_ref()
            .zip(query.cluster.as_deref())
            .is_none_or(|(own, wanted)| own.as_str() == wanted)
    };
    loop {
        let events = match follower.next().await {
            SubscriptionItem::Ended => return None,
            SubscriptionItem::Resync(last) => {
                vec![Event::default().event("resync").id(last.to_string()).data("{}")]
            }
            SubscriptionItem::Entries(entries) => entries
                .iter()
                .filter(|told| is_wanted(told))
                .filter_map(|told| to_sse_event(told))
                .collect(),
        };
        if !events.is_empty() {
            return Some(events);
        }
    }
}

fn to_sse_event(told: &FeedEvent) -> Option<Event> {
    let prints = told.prints.iter().map(|print| format!("{print:016x}"));
    let ids: Vec<String> = told.ids.iter().cloned().chain(prints).collect();
    let data = StreamEventData {
        at: told.at.to_string(),
        kind: told.kind,
        cluster: told.cluster.as_ref().map(ClusterName::as_str),
        ids: &ids,
        step: told.step.as_deref(),
        count: told.count,
    };
    let event = Event::default().event(told.topic.label()).json_data(data).ok()?;
    Some(match told.seq {
        Some(seq) => event.id(seq.to_string()),
        None => event,
    })
}

//! Tells an open page that something changed.
//!
//! Unlike `/api/v1/stream`, this stream merges changes, so its cost does not grow with the rate of alerts. Events carry
//! no data: the page fetches itself again, and that request is authenticated.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{Query, State},
    response::{
        IntoResponse,
        sse::{Event, Sse},
    },
};
use futures::stream::{self, StreamExt as _};
use serde::Deserialize;
use tokio::time::sleep;

use crate::{
    ApiState,
    server::{connections::Working, request_limits::RequestPermit},
};
use quorate_engine::report::feed::{Follower, Next};

/// The shortest time between two events.
const INTERVAL: Duration = Duration::from_secs(1);

/// After this time the page must connect again, which rechecks its session.
const LIFETIME: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
pub(super) struct Scope {
    /// Empty for all clusters.
    #[serde(default)]
    cluster: String,
}

pub(super) async fn stream(
    State(api): State<Arc<ApiState>>,
    Query(scope): Query<Scope>,
    Extension(permit): Extension<RequestPermit>,
    working: Option<Extension<Arc<Working>>>,
) -> impl IntoResponse {
    let start = (api.handle.state().feed.follow(None), scope, (permit, working));
    let events = stream::unfold(start, |(mut follower, scope, guards)| async move {
        next_change(&mut follower, &scope.cluster).await?;
        Some((Ok::<_, Infallible>(Event::default().data("changed")), (follower, scope, guards)))
    });
    Sse::new(events.take_until(sleep(LIFETIME)))
}

/// `None` when the server stops.
async fn next_change(follower: &mut Follower, cluster: &str) -> Option<()> {
    loop {
        sleep(INTERVAL).await;
        let is_relevant = match follower.next().await {
            Next::Ended => return None,
            Next::Resync(_) => true,
            Next::Entries(entries) => entries.iter().any(|entry| {
                cluster.is_empty()
                    || entry.cluster.as_ref().is_none_or(|name| name.as_str() == cluster)
            }),
        };
        if is_relevant {
            return Some(());
        }
    }
}

//! Decides which shard answers an authenticated request.

use std::{collections::BTreeMap, ops::ControlFlow};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::{Query, Request},
    http::{Method, StatusCode, request::Parts},
    response::Response,
};
use futures::{StreamExt as _, stream::FuturesUnordered};
use serde_json::Value as Json;

use super::{ForwardedRequestMarker, Replica, is_ok, lists, peer, streams};
use crate::{
    API_BODY_MAX, ApiState, FRESH_PROBE_TIMEOUT, RESPONSE_TIMEOUT, error::Refusal,
    server::request_limits::RequestClass,
};
use quorate_domain::base::text;

/// The subject of a request, which determines the shard that answers it.
enum RoutingScope {
    /// This replica can answer by itself.
    Local,
    /// The leader of this cluster's shard answers.
    Cluster(String),
    /// The leader of the shard that has the object at this API path answers.
    Object(String),
    /// A list of this kind, which is merged from all shards.
    List(String),
    /// The event stream, which is merged from all shards.
    Stream,
    /// Any leader can answer.
    Any,
}

/// Returns another replica's response, or the request if it is to be handled here.
pub(crate) async fn route(
    api: &ApiState,
    replica: &Replica,
    class: RequestClass,
    request: Request,
) -> Result<ControlFlow<Response, Request>, Refusal> {
    let is_local = matches!(
        class,
        RequestClass::Webhook
            | RequestClass::Scrape
            | RequestClass::Probe
            | RequestClass::Reload
            | RequestClass::Login
    );
    let placement = replica.fleet.placement();
    let leads_all = placement.shards().all(|shard| replica.leads(shard));
    if is_local || leads_all || request.extensions().get::<ForwardedRequestMarker>().is_some() {
        return Ok(ControlFlow::Continue(request));
    }
    let (mut parts, body) = request.into_parts();
    let bytes_max =
        if class == RequestClass::Editor { crate::routes::rules::BODY_MAX } else { API_BODY_MAX };
    let body = to_bytes(body, bytes_max).await.map_err(|_| {
        let limit = text::bytes(bytes_max as u64);
        Refusal::TooLarge(format!("the request body is incomplete or larger than {limit}"))
    })?;
    peer::set_forwarding_headers(&mut parts);
    let is_sharded = placement.shards().len() > 1;
    let shard = match routing_scope(&parts, &body) {
        RoutingScope::Local => None,
        RoutingScope::Stream => {
            return streams::merge_shard_streams(api, replica, parts).await.map(ControlFlow::Break);
        }
        RoutingScope::List(kind) if is_sharded => {
            return lists::merge_shard_lists(replica, &kind, &parts).await.map(ControlFlow::Break);
        }
        RoutingScope::Object(path) if is_sharded => {
            Some(find_owning_shard(replica, &path, &parts).await?)
        }
        RoutingScope::Cluster(name) => Some(placement.shard_of(&name).to_owned()),
        RoutingScope::Any | RoutingScope::List(_) | RoutingScope::Object(_) => {
            let led = placement.shards().find(|shard| replica.fleet.leader(shard).is_ok());
            Some(led.unwrap_or(placement.fallback_shard()).to_owned())
        }
    };
    let Some(shard) = shard.filter(|shard| !replica.leads(shard)) else {
        return Ok(ControlFlow::Continue(Request::from_parts(parts, body.into())));
    };
    let starts_run = class == RequestClass::Order && parts.uri.path() == "/api/v1/runs";
    let previews_run = class == RequestClass::Page && query_params(&parts).contains_key("preview");
    let probes_first =
        starts_run || previews_run || matches!(class, RequestClass::Plan | RequestClass::Editor);
    let limit =
        if probes_first { FRESH_PROBE_TIMEOUT + RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT };
    let response =
        replica.fleet.leader(&shard)?.send(&shard, Request::from_parts(parts, body), limit).await?;
    let (parts, body) = response.into_parts();
    Ok(ControlFlow::Break(Response::from_parts(parts, Body::from(peer::read_body(body).await?))))
}

/// The query parameters. The handler reports a malformed query.
pub(super) fn query_params(request: &Parts) -> BTreeMap<String, String> {
    Query::try_from_uri(&request.uri).map_or_default(|Query(query)| query)
}

fn routing_scope(request: &Parts, body: &Bytes) -> RoutingScope {
    let path = request.uri.path();
    let is_page = path.starts_with("/ui");
    let segments: Vec<_> = path.split('/').skip(if is_page { 2 } else { 3 }).collect();
    let in_body =
        || Some(serde_json::from_slice::<Json>(body).ok()?["cluster"].as_str()?.to_owned());
    let cluster = in_body().or_else(|| query_params(request).remove("cluster"));
    let cluster = cluster.map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
    match (&segments[..], cluster) {
        // The period report is local because it collects its parts from all shards.
        ([] | ["me" | "audit" | "replicas" | "runbooks" | "playbooks"], _)
        | (["report" | "history"], None) => RoutingScope::Local,
        (["pending"], _) if is_page => RoutingScope::Local,
        (["stream" | "events"], _) => RoutingScope::Stream,
        (["clusters" | "doctor", name, ..], _) => RoutingScope::Cluster((*name).to_owned()),
        ([kind @ ("alerts" | "incidents" | "runs" | "losses" | "why"), id, ..], _) => {
            RoutingScope::Object(format!("/api/v1/{kind}/{id}"))
        }
        // These pages collect their rows from all shards.
        (["alerts" | "incidents" | "runs" | "losses"], _) | (["doctor"], None) if is_page => {
            RoutingScope::Local
        }
        (_, Some(name)) => RoutingScope::Cluster(name),
        ([kind @ ("clusters" | "alerts" | "incidents" | "runs" | "losses")], None)
            if request.method != Method::POST =>
        {
            RoutingScope::List((*kind).to_owned())
        }
        _ => RoutingScope::Any,
    }
}

/// Finds the shard that has the object at `path`, by asking all shards. If none has it, returns the shard that handles
/// whatever belongs to no cluster. Fails if a shard does not answer and no other has the object.
async fn find_owning_shard(
    replica: &Replica,
    path: &str,
    request: &Parts,
) -> Result<String, Refusal> {
    let placement = replica.fleet.placement();
    let mut answers = FuturesUnordered::new();
    for shard in placement.shards() {
        answers.push(async move {
            (shard, replica.get_from_shard(shard, path, &request.headers).await)
        });
    }
    let mut result = Ok(placement.fallback_shard().to_owned());
    while let Some((shard, answer)) = answers.next().await {
        match answer {
            Ok(response) if is_ok(&response) => return Ok(shard.to_owned()),
            Ok(response) if response.status() == StatusCode::NOT_FOUND => {}
            // The shard refused the lookup. Forward the request to it, so that the client gets that refusal.
            Ok(_) => result = Ok(shard.to_owned()),
            Err(refusal) => result = Err(refusal),
        }
    }
    result
}

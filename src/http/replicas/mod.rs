//! Lets any replica answer any request.
//!
//! A replica authenticates a request, then forwards it to the leader of the shard concerned, which authenticates it
//! again. A forwarded request is never forwarded further, and never retried.

pub(crate) mod alerts;
mod fleet;
mod lists;
mod peer;
pub(crate) mod routing;
pub(crate) mod status;
mod streams;
mod tls;

use std::{fmt::Debug, sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, request::Builder},
    response::Response,
};
use futures::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq as _;

pub use self::{
    fleet::{Fleet, Roster, ShardPlacement},
    peer::{Peer, PeerInfo},
    tls::certificate_digest,
};
use crate::{
    ApiState,
    error::Refusal,
    server::serve::{ClientIp, VerifiedClientCert},
};

/// The header in which a forwarding replica presents the receiver's [`PeerInfo::token`]. The other `quorate-peer-*`
/// headers are trusted only if it is valid.
const PEER_TOKEN_HEADER: &str = "quorate-peer-token";
/// The shard that the sender expects the receiver to lead.
const PEER_SHARD_HEADER: &str = "quorate-peer-shard";
/// The address of the original client.
const PEER_CLIENT_HEADER: &str = "quorate-peer-client";
/// Present if the original client showed a valid certificate.
const PEER_CERTIFIED_HEADER: &str = "quorate-peer-certified";

/// The result of a database query.
pub type SharedStateFuture<'a, T> = BoxFuture<'a, Result<T, Refusal>>;

/// The tables that all replicas share.
pub trait SharedState: Debug + Send + Sync {
    /// Appends a line to the audit log.
    fn append_audit(&self, by: Option<String>, line: String) -> SharedStateFuture<'_, ()>;

    /// Audit lines with their ids, newest first.
    fn read_audit(
        &self,
        before: Option<u64>,
        by: Option<String>,
        limit: usize,
    ) -> SharedStateFuture<'_, Vec<(u64, String)>>;

    /// Whether a webhook with this signature has been acknowledged.
    fn is_signature_used(&self, signature: [u8; 32]) -> SharedStateFuture<'_, bool>;

    /// Records the signature of an acknowledged webhook.
    fn use_signature(&self, signature: [u8; 32], lifetime: Duration) -> SharedStateFuture<'_, ()>;

    /// Records a logout.
    fn end_session(&self, id: String, lifetime: Duration) -> SharedStateFuture<'_, ()>;
}

/// The state of this server as one of several replicas.
#[derive(Clone, Debug)]
pub struct Replica {
    pub fleet: Arc<Fleet>,
    /// The shard that this server leads. A standby has none.
    pub shard: Option<String>,
}

/// Marks a request that came from another replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForwardedRequestMarker;

impl Replica {
    pub(crate) fn leads(&self, shard: &str) -> bool {
        self.shard.as_deref() == Some(shard)
    }

    /// The position of this server's shard among all shards, and their number.
    pub(crate) fn shard_index_and_count(&self) -> (usize, usize) {
        let placement = self.fleet.placement();
        (
            placement.shards().position(|shard| self.leads(shard)).unwrap_or(0),
            placement.shards().len(),
        )
    }

    /// Sends a GET request to one shard.
    async fn get_from_shard(
        &self,
        shard: &str,
        target: &str,
        headers: &HeaderMap,
    ) -> Result<Response, Refusal> {
        let request = Builder::new().uri(target).body(axum::body::Bytes::new());
        let mut request = request.map_err(|error| Refusal::Usage(error.to_string()))?;
        request.headers_mut().clone_from(headers);
        self.fleet.leader(shard)?.send(shard, request, peer::SHARD_READ_TIMEOUT).await
    }

    /// Posts to the leader of a shard, and decodes its JSON response.
    pub(crate) async fn post_to_shard<T: DeserializeOwned>(
        &self,
        shard: &str,
        path: &str,
        body: axum::body::Bytes,
        limit: Duration,
    ) -> Result<T, Refusal> {
        let request = Request::post(path).body(body);
        let request = request.map_err(|error| Refusal::unusable(error.to_string()))?;
        peer::decode_json_response(self.fleet.leader(shard)?.send(shard, request, limit).await?)
            .await
    }

    /// Reads JSON from every shard but this server's own. Also returns the shards that did not answer.
    pub(crate) async fn get_from_other_shards<T: DeserializeOwned>(
        &self,
        target: &str,
    ) -> (Vec<T>, Vec<String>) {
        let placement = self.fleet.placement();
        let mut answers = Vec::new();
        for shard in placement.shards().filter(|shard| !self.leads(shard)) {
            answers.push(async move {
                let response = self
                    .get_from_shard(shard, target, &HeaderMap::new())
                    .await
                    .map_err(|_| shard)?;
                peer::decode_json_response(response).await.map_err(|_| shard)
            });
        }
        let (mut parts, mut missing) = (Vec::new(), Vec::new());
        for answer in join_all(answers).await {
            match answer {
                Ok(part) => parts.push(part),
                Err(shard) => missing.push(shard.to_owned()),
            }
        }
        (parts, missing)
    }
}

/// Recognises a request from another replica, and gives it the original client's address and certificate status.
pub(crate) fn accept_forwarded(api: &ApiState, request: &mut Request) -> Result<(), Refusal> {
    let Some(replica) = api.replica() else { return Ok(()) };
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let Some(token) = header(PEER_TOKEN_HEADER) else { return Ok(()) };
    let is_genuine: bool = token.as_bytes().ct_eq(replica.fleet.token.as_bytes()).into();
    // Answer 503, because the token may only be outdated: a restarted replica has a new one. A 4xx would make the
    // original sender give up.
    if !is_genuine || !header(PEER_SHARD_HEADER).is_some_and(|shard| replica.leads(shard)) {
        replica.fleet.require_database()?;
        return Err(Refusal::Unavailable(
            "The shard's leader is changing. Try again in a few seconds.".into(),
        ));
    }
    let client = header(PEER_CLIENT_HEADER).and_then(|address| address.parse().ok()).map(ClientIp);
    if header(PEER_CERTIFIED_HEADER).is_some() {
        request.extensions_mut().insert(VerifiedClientCert);
    }
    if let Some(client) = client {
        request.extensions_mut().insert(client);
    }
    request.extensions_mut().insert(ForwardedRequestMarker);
    Ok(())
}

/// Admits only other replicas. For routes that have no user.
pub(crate) fn require_peer(api: &ApiState, request: &mut Request) -> Result<(), Refusal> {
    accept_forwarded(api, request)?;
    let forwarded = request.extensions().get::<ForwardedRequestMarker>();
    forwarded
        .map(drop)
        .ok_or_else(|| Refusal::Unauthorized("Only replicas can use this route.".into()))
}

fn is_ok(response: &Response) -> bool {
    response.status() == StatusCode::OK
}

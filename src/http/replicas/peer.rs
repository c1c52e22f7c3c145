//! The HTTP client for another replica.

use std::{fmt, time::Duration};

use axum::{
    body::{Body, Bytes, to_bytes},
    http::{HeaderMap, HeaderName, HeaderValue, Request, header, request::Parts},
    response::Response,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{
    PEER_CERTIFIED_HEADER, PEER_CLIENT_HEADER, PEER_SHARD_HEADER, PEER_TOKEN_HEADER, is_ok, tls,
};
use crate::{
    error::Refusal,
    server::serve::{ClientIp, VerifiedClientCert},
};
use quorate_domain::base::tls::TlsErrorContext;
use quorate_engine::format_error_chain;
use quorate_explain::ErrorBody;

const LEADER_TLS_PEER: TlsErrorContext =
    TlsErrorContext { name: "the leader", trust: "its `tls.cert_file`" };

/// How long a merged view waits for a shard before it reports the shard as missing.
pub(super) const SHARD_READ_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an idle connection is kept. It is shorter than the server's limit, so that no request is sent on a closing
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Headers that apply to one connection only.
const HOP_HEADERS: [HeaderName; 6] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::EXPECT,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// What a replica publishes in the database.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInfo {
    /// `host:port` of its listener.
    pub address: String,
    /// The digest of its TLS certificate, if it uses TLS.
    pub certificate: Option<String>,
    /// The secret that other replicas must present when they forward requests to this replica. It changes at each
    /// restart.
    pub token: String,
    pub version: String,
    /// The digest of its inventory and rules.
    pub configuration: String,
    /// Whether it reaches none of the `control_targets`.
    pub is_isolated: bool,
}

impl fmt::Debug for PeerInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerInfo").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A replica and the connections to it.
#[derive(Debug)]
pub struct Peer {
    pub info: PeerInfo,
    client: reqwest::Client,
}

impl Peer {
    pub fn new(info: PeerInfo) -> std::io::Result<Self> {
        let tls =
            tls::pinned_client_config(info.certificate.clone()).map_err(std::io::Error::other)?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .http1_only()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT);
        Ok(Self { info, client: client.build().map_err(std::io::Error::other)? })
    }

    /// Sends a request without retrying. `limit` is the timeout for receiving the response's headers.
    pub(super) async fn send(
        &self,
        shard: &str,
        request: Request<Bytes>,
        limit: Duration,
    ) -> Result<Response, Refusal> {
        let (parts, body) = request.into_parts();
        let PeerInfo { address, certificate, token, .. } = &self.info;
        let scheme = if certificate.is_some() { "https" } else { "http" };
        let target = parts.uri.path_and_query().map_or("/", |target| target.as_str());
        let failed = |cause: &str, was_sent: bool| {
            let effect = if was_sent && !parts.method.is_safe() {
                " The request may have been applied."
            } else {
                " Nothing was changed. Try again in 20s, when a standby has had time to take over."
            };
            Refusal::Unavailable(format!(
                "The leader of shard {shard} at {address} did not answer: {cause}.{effect}"
            ))
        };
        let request =
            self.client.request(parts.method.clone(), format!("{scheme}://{address}{target}"));
        let request = request
            .headers(parts.headers)
            .header(PEER_TOKEN_HEADER, token)
            .header(PEER_SHARD_HEADER, shard)
            .body(body);
        let response =
            timeout(limit, request.send()).await.map_err(|_| failed("timed out", true))?;
        let response = response.map_err(|error| {
            let was_sent = !error.is_connect();
            failed(&LEADER_TLS_PEER.explain(&format_error_chain(&error.without_url())), was_sent)
        })?;
        let mut response = Response::<reqwest::Body>::from(response).map(Body::new);
        remove_hop_headers(response.headers_mut());
        Ok(response)
    }
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    for name in HOP_HEADERS {
        headers.remove(name);
    }
}

/// Replaces a request's headers with those to forward.
pub(super) fn set_forwarding_headers(request: &mut Parts) {
    let headers = &mut request.headers;
    remove_hop_headers(headers);
    for name in [PEER_TOKEN_HEADER, PEER_SHARD_HEADER, PEER_CLIENT_HEADER, PEER_CERTIFIED_HEADER] {
        headers.remove(name);
    }
    if let Some(client) =
        request.extensions.get::<ClientIp>().and_then(|client| client.0.to_string().parse().ok())
    {
        headers.insert(PEER_CLIENT_HEADER, client);
    }
    if request.extensions.get::<VerifiedClientCert>().is_some() {
        headers.insert(PEER_CERTIFIED_HEADER, HeaderValue::from_static("true"));
    }
}

pub(super) async fn read_body(body: Body) -> Result<Bytes, Refusal> {
    let read = timeout(SHARD_READ_TIMEOUT, to_bytes(body, RESPONSE_BYTES_MAX)).await;
    read.ok().and_then(Result::ok).ok_or_else(|| {
        Refusal::Unavailable("The response of the shard's leader is incomplete.".into())
    })
}

/// Decodes another replica's JSON response. An error with the code `usage` (an invalid request) stays a usage error,
/// and any other failure becomes `Unavailable`.
pub(super) async fn decode_json_response<T: DeserializeOwned>(
    response: Response,
) -> Result<T, Refusal> {
    let is_ok = is_ok(&response);
    let body = read_body(response.into_body()).await?;
    let unexpected =
        |error| Refusal::Unavailable(format!("Unexpected response from another replica: {error}"));
    if is_ok {
        return serde_json::from_slice(&body).map_err(unexpected);
    }
    let ErrorBody { error } = serde_json::from_slice(&body).map_err(unexpected)?;
    Err(if error.code == "usage" {
        Refusal::Usage(error.message)
    } else {
        Refusal::Unavailable(error.message)
    })
}

//! Keeps operators' credentials off unencrypted connections.
//!
//! The headers that are read here protect an honest client from eavesdroppers. A client that forges them exposes only its
//! own token, and gains nothing.

use axum::http::{Extensions, HeaderMap, header, request::Parts};

use super::require_loopback_host;
use crate::{ApiState, error::Refusal, server::serve::Transport};

const FORWARDED_PROTO_HEADER: &str = "x-forwarded-proto";
/// Browsers send this header only to HTTPS addresses and to localhost.
const SECURE_CONTEXT_HEADER: &str = "sec-fetch-mode";

/// Refuses an operator's request in plain HTTP from the network, if the same port offers TLS. The exception is a proxy
/// that ends TLS for `external_url`, because few of them can verify a self-signed certificate.
pub(super) fn require_encryption(
    api: &ApiState,
    extensions: &Extensions,
    headers: &HeaderMap,
) -> Result<(), Refusal> {
    let is_private = matches!(extensions.get(), Some(Transport::Tls | Transport::Loopback));
    if is_private || api.settings().tls.is_none() {
        return Ok(());
    }
    let browser = api.browser_settings();
    let external = browser.origin.as_deref().and_then(|origin| origin.strip_prefix("https://"));
    if external.is_some_and(|host| {
        is_addressed_to(host, headers) || forwarded_scheme(headers) == Some("https")
    }) {
        return Ok(());
    }
    Err(Refusal::Forbidden(format!(
        "This address is not encrypted, so quorate accepts no token here. Use https://{} or a port forward to \
         localhost. If a proxy ends TLS in front of quorate, set `external_url` to its address.",
        header_text(headers, header::HOST.as_str()).unwrap_or("HOST:PORT")
    )))
}

/// Fails if a login from the address in the browser would be refused, so that no form invites a token there.
pub(crate) fn require_login_address(api: &ApiState, request: &Parts) -> Result<(), Refusal> {
    let headers = &request.headers;
    require_encryption(api, &request.extensions, headers)?;
    let scheme = forwarded_scheme(headers);
    let browser = api.browser_settings();
    let external = browser.origin.as_deref().and_then(|origin| origin.split_once("://"));
    let is_external = external.is_some_and(|(expected, host)| {
        is_addressed_to(host, headers) && scheme.is_none_or(|scheme| scheme == expected)
    });
    let is_secure = request.extensions.get() == Some(&Transport::Tls)
        || scheme == Some("https")
        || headers.contains_key(SECURE_CONTEXT_HEADER)
        || require_loopback_host(headers).is_ok();
    if is_secure || is_external { Ok(()) } else { Err(plain_address_refusal()) }
}

pub(super) fn plain_address_refusal() -> Refusal {
    Refusal::Forbidden(
        "This address is not encrypted. Use HTTPS or a port forward to localhost. To allow plain HTTP, set \
         `external_url` to this address."
            .into(),
    )
}

/// The scheme that the client used, according to the first proxy.
fn forwarded_scheme(headers: &HeaderMap) -> Option<&str> {
    header_text(headers, FORWARDED_PROTO_HEADER)?.split(',').next().map(str::trim)
}

fn is_addressed_to(host: &str, headers: &HeaderMap) -> bool {
    header_text(headers, header::HOST.as_str()).is_some_and(|own| own.eq_ignore_ascii_case(host))
}

fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

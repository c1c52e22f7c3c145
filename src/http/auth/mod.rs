//! Authentication and authorisation: tokens from files, browser sessions, a trusted proxy, and three roles.
//!
//! On loopback without configured tokens, the holder of the [`LocalToken`] is an approver named `local`. Unless there is
//! a proxy, anyone can then read all but the output of steps.
//!
//! Local browsers are a risk too. A request that changes something must be JSON, which another origin cannot send
//! without a preflight, and must not name another origin. A request admitted only because it is local must name a
//! loopback host, which defeats DNS rebinding.

pub(crate) mod encryption;
pub mod identity;
pub mod local_token;
pub(crate) mod login;
pub(crate) mod middleware;
pub mod proxy;
pub mod secret;
pub mod session;
pub mod webhook;

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, header, request::Parts},
};

use self::{local_token::LocalToken, secret::Secret};
use super::{ApiState, error::Refusal};
use quorate_domain::rules::response::Role;

/// An API token from the configuration.
#[derive(Debug)]
pub struct Token {
    /// The holder's name, which is recorded as `by` for their commands.
    pub name: String,
    /// The holder's role.
    pub role: Role,
    /// The token's value.
    pub secret: Secret,
}

/// The API's access policy.
#[derive(Debug)]
pub enum AccessPolicy {
    /// Anyone may read, but commands and step output need the local token. Used only on loopback.
    Local(LocalToken),
    /// Every request needs one of these tokens. An empty list admits no token.
    Tokens(Vec<Token>),
}

/// The name and role of a request's sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The token's name, or `local`.
    pub name: String,
    /// The caller's role.
    pub role: Role,
}

impl Caller {
    /// Fails unless the caller has at least the role `least`.
    pub fn require(&self, least: Role) -> Result<(), Refusal> {
        if self.role >= least {
            return Ok(());
        }
        let (name, role, least) = (&self.name, self.role.label(), least.label());
        Err(Refusal::Forbidden(format!(
            "{name} has the role {role}; this request needs the role {least}"
        )))
    }
}

impl AccessPolicy {
    /// Authenticates the sender of a command. In local mode, a request without a token is refused with the token file's
    /// path.
    pub fn authenticate_command(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        match self {
            Self::Local(token) if !headers.contains_key(header::AUTHORIZATION) => {
                Err(token.missing_token_refusal(headers))
            }
            Self::Local(_) | Self::Tokens(_) => self.authenticate(headers),
        }
    }

    /// Authenticates a request by its bearer token. In local mode, a request without one is a viewer, unless it asks
    /// for the token file's path by sending a nonce.
    pub fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        if let Self::Local(token) = self
            && !headers.contains_key(header::AUTHORIZATION)
        {
            if headers.contains_key(local_token::NONCE) {
                return Err(token.missing_token_refusal(headers));
            }
            return Ok(Caller { name: "local".into(), role: Role::Viewer });
        }
        let given = bearer_token(headers)?;
        self.token_holder(|secret| secret.matches(given))
            .ok_or_else(|| Refusal::Unauthorized("unknown token".into()))
    }

    /// The holder of the matching token. If several tokens share a secret, the weakest role applies.
    fn token_holder(&self, matches: impl Fn(&Secret) -> bool) -> Option<Caller> {
        match self {
            Self::Local(token) => matches(&token.secret)
                .then(|| Caller { name: "local".into(), role: Role::Approver }),
            Self::Tokens(tokens) => {
                // Every token is compared, so the timing does not reveal which one matched.
                let hits = tokens.iter().filter(|token| matches(&token.secret));
                let token = hits.min_by_key(|token| token.role)?;
                Some(Caller { name: token.name.clone(), role: token.role })
            }
        }
    }
}

/// Authenticates a reader who has no session and does not come through the proxy. If there is a proxy, only users with
/// a role may read, so even a local reader needs a token.
pub(crate) fn authenticate_reader(api: &ApiState, headers: &HeaderMap) -> Result<Caller, Refusal> {
    let settings = api.settings();
    if api.browser_settings().proxy.is_some() {
        return settings.access.authenticate_command(headers);
    }
    settings.access.authenticate(headers)
}

/// The bearer token of a request.
pub(super) fn bearer_token(headers: &HeaderMap) -> Result<&str, Refusal> {
    let given = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = given.and_then(|given| {
        let (scheme, token) = given.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    });
    token.ok_or_else(|| Refusal::Unauthorized("a bearer token is needed".into()))
}

/// Refuses a request whose `Host` header is not a loopback address or `localhost`.
pub(super) fn require_loopback_host(headers: &HeaderMap) -> Result<(), Refusal> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let is_loopback = name.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback());
    if is_loopback || name.eq_ignore_ascii_case("localhost") {
        return Ok(());
    }
    Err(Refusal::Forbidden(
        "No tokens are configured, so quorate only accepts requests addressed to 127.0.0.1, [::1] or localhost. \
         Use one of these hosts in the URL, or configure tokens."
            .into(),
    ))
}

/// Refuses a cross-origin request. A request without `Origin` passes, because browsers send that header with every
/// write.
pub(super) fn require_same_origin(headers: &HeaderMap) -> Result<(), Refusal> {
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let origin = origin.to_str().unwrap_or_default();
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let authority = origin.split_once("://").map(|(_, authority)| authority);
    match (authority, host) {
        (Some(authority), Some(host)) if authority.eq_ignore_ascii_case(host) => Ok(()),
        _ => Err(Refusal::Forbidden("cross-origin write requests are not allowed".into())),
    }
}

/// Refuses a request whose content type is not JSON in UTF-8.
pub(super) fn require_json_content_type(headers: &HeaderMap) -> Result<(), Refusal> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let mut parts = kind.unwrap_or_default().split(';').map(str::trim);
    let is_json = parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("application/json"));
    let utf_8 = |part: &str| {
        let charset = part.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("charset"));
        charset.is_some_and(|(_, value)| value.trim_matches('"').eq_ignore_ascii_case("utf-8"))
    };
    if is_json && parts.all(utf_8) {
        return Ok(());
    }
    Err(Refusal::Usage("the content type must be application/json".into()))
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Refusal;

    /// Takes the caller that the authentication middleware stored in the request.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        let caller = parts.extensions.get().cloned();
        caller.ok_or_else(|| Refusal::Unauthorized("the request is not authenticated".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers_with_host(name: &str) -> HeaderMap {
        HeaderMap::from_iter([(header::HOST, name.parse().unwrap())])
    }

    #[test]
    fn only_loopback_hosts_are_local() {
        for name in ["127.0.0.1:9912", "localhost", "LOCALHOST:1", "[::1]:9912", "127.3.2.1"] {
            assert!(require_loopback_host(&headers_with_host(name)).is_ok(), "{name}");
        }
        for name in ["evil.example:9912", "10.0.0.1", "localhost.evil.example", ""] {
            assert!(require_loopback_host(&headers_with_host(name)).is_err(), "{name}");
        }
        assert!(require_loopback_host(&HeaderMap::new()).is_err());
    }

    #[test]
    fn cross_origin_writes_are_refused() {
        let from = |origin: &str, host: &str| {
            let mut headers = headers_with_host(host);
            headers.insert(header::ORIGIN, origin.parse().unwrap());
            require_same_origin(&headers).is_ok()
        };
        assert!(require_same_origin(&headers_with_host("a:1")).is_ok(), "no browser");
        assert!(from("http://a:1", "a:1") && from("https://A.example", "a.example"));
        for origin in ["http://a:2", "http://evil", "null", "", "file://", "http://a:1/x"] {
            assert!(!from(origin, "a:1"), "{origin}");
        }
    }

    #[test]
    fn content_type_must_be_json() {
        let kind = |kind: &str| {
            require_json_content_type(&HeaderMap::from_iter([(
                header::CONTENT_TYPE,
                kind.parse().unwrap(),
            )]))
            .is_ok()
        };
        for json in [
            "application/json",
            "application/json; charset=utf-8",
            "APPLICATION/JSON;charset=\"UTF-8\"",
        ] {
            assert!(kind(json), "{json}");
        }
        for other in [
            "",
            "text/plain",
            "text/json",
            "application/json, text/plain",
            "application/json; charset=latin1",
            "application/jsonp",
            "application/x-www-form-urlencoded",
            "text/plain; application/json",
        ] {
            assert!(!kind(other), "{other}");
        }
        assert!(require_json_content_type(&HeaderMap::new()).is_err());
    }
}

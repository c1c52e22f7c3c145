//! Identifies the caller of a request, and protects browser users from forged requests.
//!
//! A browser sends its cookies by itself, so each write must also have the right `Origin`. Cookies reach every port of
//! a host, so a write must also carry the command secret: a value tied to the session or proxy user, which only pages
//! of our own origin can read.

use std::sync::Arc;

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, header, request::Parts},
};
use serde::Serialize;
use subtle::ConstantTimeEq as _;

use super::{
    Caller, bearer_token, encryption::plain_address_refusal, proxy::Proxy, require_loopback_host,
    require_same_origin, session::Sessions,
};
use crate::{ApiState, error::Refusal};
use quorate_explain::OutputAccess;

pub(crate) const COMMAND_SECRET_HEADER: &str = "quorate-command-secret";

/// The settings for browser users.
#[derive(Debug, Default)]
pub struct BrowserSettings {
    /// The origin of `external_url`.
    pub origin: Option<String>,
    /// The single sign-on proxy.
    pub proxy: Option<Proxy>,
}

/// How a caller was authenticated. `anonymous` is a local reader of a server without tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AuthMethod {
    Anonymous,
    Token,
    Session,
    Proxy,
}

/// An authenticated caller.
#[derive(Clone, Debug)]
pub(crate) struct CallerIdentity {
    pub(crate) caller: Caller,
    pub(crate) method: AuthMethod,
}

impl CallerIdentity {
    /// The identity of a caller who has neither a session nor a proxy login.
    pub(super) fn from_direct_caller(caller: Caller, headers: &HeaderMap) -> Self {
        let method =
            if bearer_token(headers).is_ok() { AuthMethod::Token } else { AuthMethod::Anonymous };
        Self { caller, method }
    }

    pub(crate) fn output_access(&self) -> OutputAccess {
        match self.method {
            AuthMethod::Anonymous => OutputAccess::Withheld,
            AuthMethod::Token | AuthMethod::Session | AuthMethod::Proxy => OutputAccess::Granted,
        }
    }

    pub(crate) fn is_browser(&self) -> bool {
        matches!(self.method, AuthMethod::Session | AuthMethod::Proxy)
    }
}

impl FromRequestParts<Arc<ApiState>> for CallerIdentity {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<ApiState>) -> Result<Self, Refusal> {
        let identity = parts.extensions.get().cloned();
        identity.ok_or_else(|| Refusal::Unauthorized("the request is not authenticated".into()))
    }
}

/// A caller with a session or a proxy login.
pub(crate) struct BrowserUser {
    pub(crate) identity: CallerIdentity,
    command_secret: String,
}

impl BrowserUser {
    /// Identifies a browser user by their session, or else through the proxy. Returns `None` for a request with a
    /// bearer token, which takes precedence over both.
    pub(crate) fn authenticate(
        api: &ApiState,
        headers: &HeaderMap,
        is_certified: bool,
    ) -> Result<Option<Self>, Refusal> {
        let sessions: &Sessions = match api.sessions.get() {
            Some(sessions) if bearer_token(headers).is_err() => sessions,
            _ => return Ok(None),
        };
        if let Some(session) = sessions.find(headers, &api.settings().access, api.clock.wall()) {
            return Ok(Some(Self {
                command_secret: sessions.session_command_secret(&session.id),
                identity: CallerIdentity { caller: session.caller, method: AuthMethod::Session },
            }));
        }
        let browser = api.browser_settings();
        let Some(proxy) = &browser.proxy else { return Ok(None) };
        Ok(proxy.authenticate(headers, is_certified)?.map(|caller| Self {
            command_secret: sessions.proxy_command_secret(&caller.name),
            identity: CallerIdentity { caller, method: AuthMethod::Proxy },
        }))
    }

    pub(super) fn check_write(&self, api: &ApiState, headers: &HeaderMap) -> Result<(), Refusal> {
        check_origin(api, headers, self.identity.method)?;
        let given = headers.get(COMMAND_SECRET_HEADER);
        if given.is_some_and(|given| given.as_bytes().ct_eq(self.command_secret.as_bytes()).into())
        {
            return Ok(());
        }
        Err(Refusal::Unauthorized(
            "The command secret is missing or out of date. Log in again with JavaScript enabled."
                .into(),
        ))
    }
}

/// Returns the request's origin if it is ours.
///
/// Our origin is that of `external_url`. A session that was started with a token also works at the address that the
/// request was sent to, because the ingress behind `external_url` may run on the broken cluster.
pub(crate) fn check_origin<'h>(
    api: &ApiState,
    headers: &'h HeaderMap,
    method: AuthMethod,
) -> Result<&'h str, Refusal> {
    let browser = api.browser_settings();
    let external = browser.origin.as_deref();
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    let origin =
        origin.ok_or_else(|| Refusal::Forbidden("The request has no Origin header.".into()))?;
    if external == Some(origin) {
        return Ok(origin);
    }
    if require_same_origin(headers).is_err() || (external.is_some() && method == AuthMethod::Proxy)
    {
        return Err(Refusal::Forbidden(
            "The request comes from another origin. If quorate is behind a proxy, set `external_url` to the address \
             in the browser."
                .into(),
        ));
    }
    let serves_plain_http = api.settings().tls.as_ref().is_none_or(|tls| tls.is_optional());
    if origin.starts_with("https://")
        || (serves_plain_http && require_loopback_host(headers).is_ok())
    {
        return Ok(origin);
    }
    Err(plain_address_refusal())
}

//! Checks a request's origin, credentials and concurrency limit before its body is read.
//!
//! The order matters: an unauthenticated request takes no concurrency slot, and no body is read until the request is
//! authenticated and has a slot. The exception is a refused command, whose first bytes are read to log its `reason`
//! field.

use std::{ops::ControlFlow, sync::Arc};

use axum::{
    body::HttpBody as _,
    extract::{Request, State},
    http::{
        HeaderValue, Uri,
        header::{AUTHORIZATION, CACHE_CONTROL},
    },
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};

use super::{
    AccessPolicy,
    encryption::require_encryption,
    identity::{BrowserUser, COMMAND_SECRET_HEADER, CallerIdentity},
    local_token,
    webhook::WebhookCredentials,
};
use crate::{
    ApiState,
    audit::middleware,
    auth,
    error::{Refusal, truncate_value},
    replicas::{self, routing},
    routes::webhook,
    server::{
        request_limits::{RequestClass, RequestPermit},
        serve::{ClientIp, VerifiedClientCert},
    },
};

/// The middleware for one class of routes. It authenticates, applies the concurrency limit, routes between replicas and
/// audits commands.
pub(crate) async fn guard_request(
    State((api, class)): State<(Arc<ApiState>, RequestClass)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_order = matches!(class, RequestClass::Order | RequestClass::Reload);
    let forwarded = replicas::accept_forwarded(&api, &mut request);
    let place =
        forwarded.and_then(|()| authenticate_request(&api, class, &request)).and_then(|identity| {
            if let Some(identity) = identity {
                request.extensions_mut().insert(identity.caller.clone());
                request.extensions_mut().insert(identity);
            }
            api.request_limits.try_acquire(class)
        });
    match place {
        Ok(place) => {
            // A response that outlives its handler, such as a stream, clones this permit so that it still counts
            // towards the concurrency limit.
            let place = Arc::new(place);
            request.extensions_mut().insert(RequestPermit(Arc::clone(&place)));
            let is_browser = request.extensions().get().is_some_and(CallerIdentity::is_browser);
            let routed = match api.replica() {
                Some(replica) => Box::pin(routing::route(&api, replica, class, request)).await,
                None => Ok(ControlFlow::Continue(request)),
            };
            let mut response = match routed {
                Ok(ControlFlow::Continue(request)) if is_order => {
                    middleware::run_and_audit(&api, request, next).await
                }
                Ok(ControlFlow::Continue(request)) => next.run(request).await,
                Ok(ControlFlow::Break(response)) => response,
                Err(refusal) => refusal.into_response(),
            };
            if is_browser {
                // Forbid caching: a shared cache does not treat a cookie as a credential, and could serve the reply to
                // others.
                response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            }
            response
        }
        Err(Refusal::Unauthorized(_)) if class == RequestClass::Page => {
            redirect_to_login(request.uri())
        }
        Err(refusal) if class == RequestClass::Webhook => {
            webhook::reject_unhandled_request(&api, refusal, &request)
        }
        // Not audited: the CLI is only asking for the token's path, and sends the command next.
        Err(refusal) if is_order && is_token_path_request(&request) => refusal.into_response(),
        Err(refusal) if is_order => {
            middleware::audit_refused_command(&api, request, &refusal).await;
            refusal.into_response()
        }
        // Likewise before a read, which is refused in this way only at the CLI's request.
        Err(refusal @ Refusal::Locked { .. }) => refusal.into_response(),
        Err(refusal) => {
            let (path, client) = (
                truncate_value(request.uri().path()),
                request.extensions().get::<ClientIp>().copied(),
            );
            api.refusal_log.log("request", Some(&path), client, &refusal);
            refusal.into_response()
        }
    }
}

/// Whether this is the CLI's request for the local token's path. It has no body and thus no `reason` field, so it
/// cannot be a real command.
fn is_token_path_request(request: &Request) -> bool {
    let has = |name: &str| request.headers().contains_key(name);
    has(local_token::NONCE) && !has(AUTHORIZATION.as_str()) && request.body().is_end_stream()
}

pub(crate) fn redirect_to_login(uri: &Uri) -> Response {
    let target = uri.path_and_query().map_or("/ui", |target| target.as_str());
    let next = target.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
    Redirect::to(&format!("/ui/login?next={next}")).into_response()
}

/// Authenticates a request. Classes that have no user yield `None`.
fn authenticate_request(
    api: &ApiState,
    class: RequestClass,
    request: &Request,
) -> Result<Option<CallerIdentity>, Refusal> {
    let is_certified = request.extensions().get::<VerifiedClientCert>().is_some();
    match class {
        RequestClass::Webhook => {
            let (settings, headers) = (api.settings(), request.headers());
            if settings.webhook_is_local && matches!(settings.sender, WebhookCredentials::Anybody) {
                auth::require_loopback_host(headers)?;
            }
            if !request.method().is_safe() {
                auth::require_same_origin(headers)?;
                auth::require_json_content_type(headers)?;
            }
            settings.sender.check_headers(headers, is_certified, api.clock.wall()).map(|()| None)
        }
        RequestClass::Order
        | RequestClass::Reload
        | RequestClass::Read
        | RequestClass::Plan
        | RequestClass::Stream
        | RequestClass::Page
        | RequestClass::Editor => authenticate_user(api, class, request, is_certified).map(Some),
        RequestClass::Scrape | RequestClass::Probe | RequestClass::Login => Ok(None),
    }
}

fn authenticate_user(
    api: &ApiState,
    class: RequestClass,
    request: &Request,
    is_certified: bool,
) -> Result<CallerIdentity, Refusal> {
    let (settings, headers) = (api.settings(), request.headers());
    let log_in =
        || Refusal::Unauthorized("You are not logged in, or your session has ended.".into());
    // The login page tells a browser which address to use.
    require_encryption(api, request.extensions(), headers)
        .map_err(|refusal| if class == RequestClass::Page { log_in() } else { refusal })?;
    let user = BrowserUser::authenticate(api, headers, is_certified)?;
    if user.is_none() && headers.contains_key(COMMAND_SECRET_HEADER) {
        return Err(log_in());
    }
    if user.is_none() && matches!(settings.access, AccessPolicy::Local(_)) {
        let is_published = class == RequestClass::Page && api.browser_settings().origin.is_some();
        auth::require_loopback_host(headers)
            .map_err(|refusal| if is_published { log_in() } else { refusal })?;
    }
    if !request.method().is_safe() {
        match &user {
            Some(user) => user.check_write(api, headers)?,
            None => auth::require_same_origin(headers)?,
        }
        // A reload has no body.
        if class != RequestClass::Reload {
            auth::require_json_content_type(headers)?;
        }
    }
    let caller = match (user, class) {
        (Some(user), _) => return Ok(user.identity),
        (None, RequestClass::Order | RequestClass::Reload) => {
            settings.access.authenticate_command(headers)?
        }
        (None, RequestClass::Page) => {
            auth::authenticate_reader(api, headers).map_err(|_| log_in())?
        }
        (None, _) => auth::authenticate_reader(api, headers)?,
    };
    Ok(CallerIdentity::from_direct_caller(caller, headers))
}

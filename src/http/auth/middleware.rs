//! Checks a request's origin, credentials and concurrency limit before its body is read.
//!
//! The order matters: an unauthenticated request takes no slot, and no body is read until both checks pass. The
//! exception is a refused command, whose first bytes are read to log its reason.

use std::sync::Arc;

use axum::{
    body::HttpBody as _,
    extract::{Request, State},
    http::header::AUTHORIZATION,
    middleware::Next,
    response::{IntoResponse, Response},
};

use super::{Access, Caller, local_token, webhook::Sender};
use crate::{
    ApiState, Settings,
    audit::middleware,
    auth,
    error::{Refusal, shown},
    routes::webhook,
    server::{
        request_limits::{Class, RequestPermit},
        serve::{Certified, Client},
    },
};

/// The middleware of a class of routes.
pub(crate) async fn pass(
    State((api, class)): State<(Arc<ApiState>, Class)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_order = matches!(class, Class::Order | Class::Reload);
    let place = admit(&api, class, &request).and_then(|caller| {
        if let Some(caller) = caller {
            request.extensions_mut().insert(caller);
        }
        api.request_limits.take(class)
    });
    match place {
        Ok(place) => {
            // who answers for longer than its handler runs keeps a hold on it
            let place = Arc::new(place);
            request.extensions_mut().insert(RequestPermit(Arc::clone(&place)));
            if is_order {
                middleware::answered(&api, request, next).await
            } else {
                next.run(request).await
            }
        }
        Err(refusal) if class == Class::Webhook => webhook::refused(&api, refusal, &request),
        // the command line asking where the token is; its order comes next
        Err(refusal) if is_order && asks_for_token(&request) => refusal.into_response(),
        Err(refusal) if is_order => {
            middleware::refused(&api, request, &refusal).await;
            refusal.into_response()
        }
        Err(refusal) => {
            let (path, client) =
                (shown(request.uri().path()), request.extensions().get::<Client>().copied());
            api.refusal_log.log("request", Some(&path), client, &refusal);
            refusal.into_response()
        }
    }
}

/// Without a body, so without a reason: it could be no order, whoever sent it.
fn asks_for_token(request: &Request) -> bool {
    let has = |name: &str| request.headers().contains_key(name);
    has(local_token::NONCE) && !has(AUTHORIZATION.as_str()) && request.body().is_end_stream()
}

/// Whether the sender of this may come in, and who that is.
fn admit(api: &ApiState, class: Class, request: &Request) -> Result<Option<Caller>, Refusal> {
    let (settings, method, headers) = (api.settings(), request.method(), request.headers());
    let Settings { sender, webhook_is_local, access, .. } = settings.as_ref();
    let is_open = match class {
        Class::Webhook => *webhook_is_local && matches!(sender, Sender::Anybody),
        Class::Order | Class::Read | Class::Plan | Class::Stream | Class::Reload => {
            matches!(access, Access::Local(_))
        }
        Class::Scrape | Class::Probe => false,
    };
    if is_open {
        auth::on_loopback(headers)?;
    }
    if !method.is_safe() {
        auth::same_origin(headers)?;
        // a reload has no body, and no page can add the token that it needs
        if class != Class::Reload {
            auth::is_json(headers)?;
        }
    }
    match class {
        Class::Webhook => {
            let is_certified = request.extensions().get::<Certified>().is_some();
            sender.check_head(headers, is_certified, api.clock.wall()).map(|()| None)
        }
        Class::Order | Class::Reload => access.commander(headers).map(Some),
        Class::Read | Class::Plan | Class::Stream => access.caller(headers).map(Some),
        Class::Scrape | Class::Probe => Ok(None),
    }
}

//! The login form and the logout route.

use std::{sync::Arc, time::Duration};

use axum::{
    Form, Router,
    extract::{DefaultBodyLimit, FromRequest as _, Query, Request, State},
    http::{StatusCode, header::SET_COOKIE, request::Parts},
    response::{IntoResponse as _, Redirect, Response},
    routing::{get, post},
};
use maud::html;
use serde::Deserialize;

use super::layout::{self, NavSection};
use crate::{
    API_BODY_MAX, ApiState,
    auth::{AccessPolicy, encryption::require_login_address, local_token, login},
    error::Refusal,
    server::request_limits::RequestClass,
};

/// The time limit for receiving the login form. It is short because anyone can post the form, and each sender holds one
/// of the few login slots meanwhile.
const FORM_BODY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginFields {
    token: String,
    next: String,
}

impl LoginFields {
    /// The page to open after login. Only pages of the UI are allowed.
    fn redirect_target(&self) -> &str {
        let is_page = ["/ui/", "/ui?"].iter().any(|start| self.next.starts_with(start));
        if is_page && !self.next.starts_with("/ui/log") { &self.next } else { "/ui" }
    }
}

pub(crate) fn router(api: &Arc<ApiState>) -> Router<Arc<ApiState>> {
    let routes = Router::new()
        .route("/ui/login", get(show_login_form).post(submit_login))
        .route("/ui/logout", post(log_out))
        .route_layer(DefaultBodyLimit::max(API_BODY_MAX));
    crate::with_auth_and_limit(api, RequestClass::Login, routes)
}

async fn show_login_form(State(api): State<Arc<ApiState>>, parts: Parts) -> Response {
    let Query(fields) = Query::<LoginFields>::try_from_uri(&parts.uri).unwrap_or_default();
    render_login_form(&api, &parts, fields.redirect_target(), None)
}

async fn submit_login(
    State(api): State<Arc<ApiState>>,
    parts: Parts,
    request: Request,
) -> Response {
    let fields = match read_form(request).await {
        Ok(fields) => fields,
        Err(refusal) => return render_login_form(&api, &parts, "/ui", Some(&refusal)),
    };
    let login = match login::log_in(&api, &parts, &fields.token).await {
        Ok(login) => login,
        Err(refusal) => {
            return render_login_form(&api, &parts, fields.redirect_target(), Some(&refusal));
        }
    };
    // This page hands the browser the secret that it must send with every command. No other response contains it, so
    // the session cookie alone is not enough to send commands.
    let body = html! {
        section.card.narrow {
            h1 { "Logged in" }
            a.button.primary href=(fields.redirect_target()) data-command-secret=(login.command_secret) { "Continue" }
        }
        script type="module" src="/ui/assets/login.js" {}
    };
    (
        [(SET_COOKIE, login.set_cookie)],
        layout::render_page(None, NavSection::None, "Logged in", body),
    )
        .into_response()
}

async fn read_form(request: Request) -> Result<LoginFields, Refusal> {
    match tokio::time::timeout(FORM_BODY_TIMEOUT, Form::from_request(request, &())).await {
        Ok(Ok(Form(fields))) => Ok(fields),
        Ok(Err(error)) if error.status() == StatusCode::PAYLOAD_TOO_LARGE => {
            Err(Refusal::TooLarge("The token is too long.".into()))
        }
        Ok(Err(error)) => Err(Refusal::Usage(error.body_text())),
        Err(_) => Err(Refusal::Usage("The form did not arrive in time. Try again.".into())),
    }
}

async fn log_out(State(api): State<Arc<ApiState>>, parts: Parts) -> Response {
    match login::log_out(&api, &parts).await {
        Ok(cookie) => ([(SET_COOKIE, cookie)], Redirect::to("/ui/login")).into_response(),
        Err(refusal) => refusal.into_response(),
    }
}

fn render_login_form(
    api: &ApiState,
    request: &Parts,
    next: &str,
    refusal: Option<&Refusal>,
) -> Response {
    if let Err(obstacle) = require_login_address(api, request) {
        let body = html! {
            section.card.narrow { h1 { "Log in" } p.notice.bad role="alert" { (obstacle.message()) } }
        };
        let page = layout::render_page(None, NavSection::None, "Log in", body);
        return (obstacle.status().0, page).into_response();
    }
    let body = html! {
        section.card.narrow {
            h1 { "Log in" }
            @if let Some(refusal) = refusal {
                p.notice.bad role="alert" { (refusal.message()) }
            }
            form method="post" action="/ui/login" {
                input type="hidden" name="next" value=(next);
                label {
                    "Token"
                    input type="password" name="token" autocomplete="current-password" aria-describedby="hint" required autofocus;
                }
                p #hint .muted {
                    @match &api.settings().access {
                        AccessPolicy::Local(_) => {
                            "Paste the contents of " code { (local_token::FILE) } " from the server's store folder. "
                            "The server logs the full path when it starts."
                        }
                        AccessPolicy::Tokens(tokens) if tokens.is_empty() => {
                            "This server has no tokens. Add one under " code { "api.tokens" } " in quorate.yaml."
                        }
                        AccessPolicy::Tokens(_) => { "Paste the API token that you use with the quorate command." }
                    }
                }
                div.actions { button.primary { "Log in" } }
            }
        }
    };
    let status = refusal.map_or(StatusCode::OK, |refusal| refusal.status().0);
    (status, layout::render_page(None, NavSection::None, "Log in", body)).into_response()
}

//! The login form and the logout route.

use std::{sync::Arc, time::Duration};

use axum::{
    Form, Router,
    extract::{DefaultBodyLimit, FromRequest as _, Query, Request, State},
    http::{StatusCode, Uri, header::SET_COOKIE, request::Parts},
    response::{IntoResponse as _, Redirect, Response},
    routing::{get, post},
};
use maud::html;
use serde::Deserialize;

use super::layout::{self, Section};
use crate::{
    API_BODY_MAX, ApiState,
    auth::{Access, local_token, login},
    error::Refusal,
    server::request_limits::Class,
};

/// Anyone can post the form, and holds one of a few slots while sending it.
const BODY_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    token: String,
    next: String,
}

impl Fields {
    /// The page to open after login. Only pages of the UI are allowed.
    fn destination(&self) -> &str {
        let is_page = ["/ui/", "/ui?"].iter().any(|start| self.next.starts_with(start));
        if is_page && !self.next.starts_with("/ui/log") { &self.next } else { "/ui" }
    }
}

pub(crate) fn router(api: &Arc<ApiState>) -> Router<Arc<ApiState>> {
    let routes = Router::new()
        .route("/ui/login", get(show).post(submit))
        .route("/ui/logout", post(log_out))
        .route_layer(DefaultBodyLimit::max(API_BODY_MAX));
    crate::gated(api, Class::Login, routes)
}

async fn show(State(api): State<Arc<ApiState>>, uri: Uri) -> Response {
    let Query(fields) = Query::<Fields>::try_from_uri(&uri).unwrap_or_default();
    form(&api, fields.destination(), None)
}

async fn submit(State(api): State<Arc<ApiState>>, parts: Parts, request: Request) -> Response {
    let fields = match read_form(request).await {
        Ok(fields) => fields,
        Err(refusal) => return form(&api, "/ui", Some(&refusal)),
    };
    let login = match login::log_in(&api, &parts, &fields.token).await {
        Ok(login) => login,
        Err(refusal) => return form(&api, fields.destination(), Some(&refusal)),
    };
    // This response is the only place where the command secret appears.
    let body = html! {
        section.card.narrow {
            h1 { "Logged in" }
            a.button.primary href=(fields.destination()) data-command-secret=(login.command_secret) { "Continue" }
        }
        script type="module" src="/ui/assets/login.js" {}
    };
    ([(SET_COOKIE, login.set_cookie)], layout::page(None, Section::None, "Logged in", body))
        .into_response()
}

async fn read_form(request: Request) -> Result<Fields, Refusal> {
    match tokio::time::timeout(BODY_WITHIN, Form::from_request(request, &())).await {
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

fn form(api: &ApiState, next: &str, refusal: Option<&Refusal>) -> Response {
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
                        Access::Local(_) => {
                            "Paste the contents of " code { (local_token::FILE) } " from the server's store folder. "
                            "The server logs the full path when it starts."
                        }
                        Access::Tokens(tokens) if tokens.is_empty() => {
                            "This server has no tokens. Add one under " code { "api.tokens" } " in quorate.yaml."
                        }
                        Access::Tokens(_) => { "Paste the API token that you use with the quorate command." }
                    }
                }
                div.actions { button.primary { "Log in" } }
            }
        }
    };
    let status = refusal.map_or(StatusCode::OK, |refusal| refusal.status().0);
    (status, layout::page(None, Section::None, "Log in", body)).into_response()
}

//! The frame that all pages share: security headers, navigation and error pages.

use axum::response::{IntoResponse as _, Response};
use maud::{DOCTYPE, Markup, html};

use crate::{
    auth::identity::{AuthMethod, CallerIdentity},
    error::RefusalMessage,
};
use quorate_domain::base::text::sentence;

const SECURITY_HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types quorate",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The navigation entry that a page belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NavSection {
    Fleet,
    Incidents,
    Runs,
    Alerts,
    Losses,
    History,
    Doctor,
    Playbooks,
    Runbooks,
    Audit,
    None,
}

const NAVIGATION: [(NavSection, &str, &str); 10] = [
    (NavSection::Fleet, "Fleet", "/ui"),
    (NavSection::Incidents, "Incidents", "/ui/incidents"),
    (NavSection::Runs, "Runs", "/ui/runs"),
    (NavSection::Alerts, "Alerts", "/ui/alerts"),
    (NavSection::Losses, "Losses", "/ui/losses"),
    (NavSection::History, "History", "/ui/history"),
    (NavSection::Doctor, "Doctor", "/ui/doctor"),
    (NavSection::Playbooks, "Playbooks", "/ui/playbooks"),
    (NavSection::Runbooks, "Runbooks", "/ui/runbooks"),
    (NavSection::Audit, "Audit", "/ui/audit"),
];

/// A complete page. `body` includes the heading. Without an identity, the navigation is left out.
pub(crate) fn render_page(
    identity: Option<&CallerIdentity>,
    section: NavSection,
    title: &str,
    body: impl maud::Render,
) -> Response {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · quorate" }
                link rel="icon" href="/ui/assets/icon.svg";
                link rel="stylesheet" href="/ui/assets/style.css";
                script type="module" src="/ui/assets/commands.js" {}
            }
            body {
                header.top {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href="/ui" { img src="/ui/assets/icon.svg" alt="" width="24" height="24"; "quorate" }
                    @if let Some(identity) = identity {
                        nav aria-label="Main" {
                            @for (entry, name, path) in NAVIGATION {
                                a href=(path) aria-current=[(entry == section).then_some("page")] { (name) }
                            }
                        }
                        div.account { span #connection {} (account_menu(identity)) }
                    }
                }
                main #main {
                    div #stale role="alert" {}
                    noscript {
                        p.notice { "JavaScript is off. Reload to update this page, and use the CLI for commands." }
                    }
                    (body)
                    div #toast role="status" {}
                }
            }
        }
    };
    document.into_response()
}

/// A page that keeps itself current. With a `cluster`, changes in other clusters do not trigger an update.
pub(super) fn live_page(
    identity: &CallerIdentity,
    section: NavSection,
    title: &str,
    cluster: Option<&str>,
    body: impl maud::Render,
) -> Response {
    render_page(
        Some(identity),
        section,
        title,
        html! { div #live data-cluster=[cluster] { (body) } },
    )
}

fn account_menu(identity: &CallerIdentity) -> Markup {
    html! {
        @if identity.method == AuthMethod::Anonymous {
            a href="/ui/login" data-login { "Log in" }
        } @else {
            span.user { (identity.caller.name) " " span.muted { (identity.caller.role.label()) } }
        }
        @if identity.method == AuthMethod::Session {
            form method="post" action="/ui/logout" { button.link { "Log out" } }
        }
    }
}

/// Adds the security headers, and turns a refusal into an error page with the same status.
pub(super) async fn finalize_ui_response(mut response: Response) -> Response {
    if let Some(RefusalMessage(message)) = response.extensions().get::<RefusalMessage>() {
        let status = response.status();
        let title = status.canonical_reason().unwrap_or("Error");
        let body = html! {
            section.card.narrow.error {
                p.muted { "Error " (status.as_u16()) }
                h1 { (title) }
                // A message that starts with a quotation must not have it capitalised.
                p.message.verbatim[!message.starts_with(char::is_alphabetic)] { (sentence(message)) }
                a.button href="/ui" { "Go to the fleet" }
            }
        };
        response = (status, render_page(None, NavSection::None, title, body)).into_response();
    }
    (SECURITY_HEADERS, response).into_response()
}

//! An alert's summary, description and links. They come from the sender, so they are shown only as text, and only
//! `http` and `https` URLs become links.

use maud::{Markup, html};

use crate::ui::{pages::runbooks, widgets::percent_encode};
use quorate_domain::alert::labels::Labels;
use quorate_explain::AlertView;

pub(crate) fn render(alert: &AlertView, name: &str) -> Markup {
    let annotation = |key: &str| alert.annotations.get(key).map(String::as_str);
    let runbook = external_link("Runbook", annotation("runbook_url"));
    let graph = external_link("Graph", alert.generator_url.as_deref());
    let silence = external_link("Silence", silence_url(alert).as_deref());
    html! {
        @if let Some(summary) = annotation("summary") { p.wrap { (render_annotation(summary)) } }
        @if let Some(description) = annotation("description") { small.wrap { (render_annotation(description)) } }
        p.alert-links {
            (runbook.unwrap_or_else(|| runbooks::runbook_link(name)))
            (graph.unwrap_or_default())
            @if let Some(silence) = silence { span { (silence) " " span.muted { "(can hold back the repair)" } } }
        }
    }
}

/// Shows the parts between backticks as code. Unlike in quorate's own messages, no command is replaced.
fn render_annotation(text: &str) -> Markup {
    if text.matches('`').count() % 2 == 1 {
        return html! { (text) };
    }
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// The link opens in a new tab, so that a half-filled form is kept.
fn external_link(label: &str, url: Option<&str>) -> Option<Markup> {
    let url = url.filter(|url| is_web_url(url))?;
    Some(html! { a href=(url) target="_blank" rel="noopener noreferrer" { (label) } })
}

fn is_web_url(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, rest)| {
        !rest.is_empty() && ["http", "https"].iter().any(|web| scheme.eq_ignore_ascii_case(web))
    })
}

/// Grafana's own link, or else Alertmanager's form for a silence that matches all of the alert's labels.
fn silence_url(alert: &AlertView) -> Option<String> {
    alert.silence_url.clone().or_else(|| {
        let base = alert.external_url.as_deref()?.trim_end_matches('/');
        let filter = percent_encode(&Labels::new(&alert.labels).to_string());
        Some(format!("{base}/#/silences/new?filter={filter}"))
    })
}

#[cfg(test)]
mod tests {
    use super::is_web_url;

    #[test]
    fn only_web_urls_are_linked() {
        for url in ["http://prometheus:9090/graph", "HTTPS://wiki.test/a?b=c#d"] {
            assert!(is_web_url(url), "{url}");
        }
        for url in [
            "",
            "https://",
            "/graph",
            "//wiki.test",
            "file:///runbooks.md",
            "data:text/html,x",
            "javascript:void(0)//https://wiki.test",
            " javascript://wiki.test",
        ] {
            assert!(!is_web_url(url), "{url}");
        }
    }
}

//! Small pieces of markup that several pages use. `maud` escapes every value.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
    time::Duration,
};

use maud::{Markup, Render, html};

pub(super) use super::steps::render_next_steps;
use quorate_domain::base::{id::ClusterName, text, time::Time};
use quorate_explain::condition::{Condition, ConditionLevel};

/// The CSS class that colours a verdict or state.
pub(super) fn state_css_class(state: &str) -> &'static str {
    match state {
        "healthy"
        | "alive"
        | "up"
        | "ready"
        | "succeeded"
        | "done"
        | "recovered"
        | "passed"
        | "recovered_by_itself"
        | "acknowledged"
        | "resolved"
        | "accepted" => "ok",
        "degraded" | "awaiting_approval" | "confirmed" | "undoing" | "undone" | "rolled_back"
        | "done_with_errors" | "in_doubt" | "paused" | "firing" | "escalated" | "abandoned"
        | "stopped_intact" | "denied" | "stopped" | "expired" | "not_approved" | "snoozed"
        | "operator_needed" | "warning" => "warn",
        "down" | "gone" | "not_ready" | "unreachable" | "failed" | "undo_failed" | "parked"
        | "possible" | "refused" => "bad",
        "automatic" | "running" | "repairing" | "finalizing" | "quarantine" | "maintenance" => {
            "info"
        }
        _ => "neutral",
    }
}

pub(super) fn badge(state: &str) -> Markup {
    html! { span.badge.(state_css_class(state)) { (state_label(state)) } }
}

/// The name under which a verdict or state is shown.
pub(super) fn state_label(state: &str) -> String {
    let label = match state {
        "lost" => "quorum lost",
        "leaderless_alive" => "no leader",
        "single" => "single voter",
        "recovered" => "repaired",
        "undoing" => "rolling back",
        "undone" => "rolled back",
        "undo_failed" => "rollback failed",
        "finalizing" => "cleaning up",
        "possible" => "not acknowledged",
        "none" => "nothing lost",
        "stopped_intact" => "stopped, data intact",
        other => other,
    };
    text::capitalize(&label.replace('_', " "))
}

/// A titled section. Its id lets live updates find it again.
pub(super) fn card(title: &str, body: impl Render) -> Markup {
    html! { section.card id=(title.to_lowercase().replace(' ', "-")) { h2 { (title) } (body) } }
}

pub(super) fn empty_placeholder(title: &str, hint: &str) -> Markup {
    html! { p.empty { strong { (title) } (hint) } }
}

/// An entry of a `dl.facts`, left out if there is no value.
pub(super) fn definition_entry(name: &str, value: Option<impl Render>) -> Markup {
    html! { @if let Some(value) = value { dt { (name) } dd { (value) } } }
}

/// One paragraph for each line, or `None` without lines.
pub(super) fn paragraphs(lines: &[String]) -> Option<Markup> {
    (!lines.is_empty()).then(|| html! { @for line in lines { p { (text_with_times(line)) } } })
}

/// Each cell repeats its heading, for the stacked layout on phones.
pub(super) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [Markup; N]>,
) -> Markup {
    html! {
        table.records {
            thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
            tbody {
                @for row in rows {
                    tr { @for (heading, cell) in headings.iter().zip(row) { td data-label=(heading) { (cell) } } }
                }
            }
        }
    }
}

pub(super) fn render_labels(labels: &BTreeMap<String, String>) -> Markup {
    html! {
        @if !labels.is_empty() {
            span.labels { @for (name, value) in labels { code { (name) "=" (value) } } }
        }
    }
}

pub(super) fn timestamp(at: Time) -> Markup {
    let exact = text::time(at);
    html! { time datetime=(exact) { (exact.replace('T', " ").replace('Z', " UTC")) } }
}

/// Text in which a time such as `2030-01-01T00:00:00Z` is shown as all other times are.
pub(super) fn text_with_times(text: &str) -> Markup {
    html! {
        @for word in text.split_inclusive(' ') {
            @let start = word.trim_end_matches(|it: char| !it.is_ascii_alphanumeric());
            @match start.ends_with('Z').then(|| start.parse::<Time>().ok()).flatten() {
                Some(at) => { (timestamp(at)) (word[start.len()..]) },
                None => (word),
            }
        }
    }
}

/// A message in which the parts between backticks are code.
pub(super) fn text_with_code_spans(text: &str) -> Markup {
    if text.matches('`').count() % 2 == 1 {
        return text_with_times(text);
    }
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (text_with_times(part)) }
        }
    }
}

pub(super) fn level_css_class(level: ConditionLevel) -> &'static str {
    match level {
        ConditionLevel::Critical => "bad",
        ConditionLevel::Degraded => "warn",
        ConditionLevel::Unknown => "neutral",
        ConditionLevel::Healthy => "ok",
    }
}

pub(super) fn condition_badge(condition: Condition) -> Markup {
    html! { span.badge.(level_css_class(condition.level)) { (condition.title) } }
}

pub(super) fn relative_time(at: Time, now: Time) -> Markup {
    let (exact, age) = (text::time(at), now.since(at).as_secs());
    let units = [(86_400, "d"), (3600, "h"), (60, "m")];
    let (size, unit) = units.into_iter().find(|(size, _)| age >= *size).unwrap_or((1, "s"));
    html! { time datetime=(exact) title=(exact) { (age / size) (unit) " ago" } }
}

/// The time until an approval request expires. `assets/times.js` keeps it current.
pub(super) fn countdown(until: Time, now: Time) -> Markup {
    let remaining = until.since(now);
    html! {
        span.countdown role="timer" data-remaining-ms=(remaining.as_millis()) {
            "Expires in " (format_seconds(remaining.as_secs()))
        }
    }
}

pub(super) fn format_seconds(count: u64) -> String {
    text::duration(Duration::from_secs(count))
}

/// Percent-encodes a path segment or query value.
pub(super) fn percent_encode(value: &str) -> String {
    let mut encoded = String::new();
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").ok();
        }
    }
    encoded
}

/// A link to `/ui/COLLECTION/ID`.
pub(super) fn link(collection: &str, id: impl Display, text: impl Render) -> Markup {
    html! { a href={ "/ui/" (collection) "/" (percent_encode(&id.to_string())) } { (text) } }
}

pub(super) fn cluster_link(name: &ClusterName) -> Markup {
    link("clusters", name, name.as_str())
}

pub(super) fn breadcrumbs(cluster: &ClusterName, rest: impl Render) -> Markup {
    html! { nav.crumbs aria-label="Breadcrumbs" { a href="/ui" { "Fleet" } (cluster_link(cluster)) (rest) } }
}

/// The link to the next page of a list, which keeps the filters.
pub(super) fn next_page_link(filters: &[(&str, &str)], after: Option<impl Display>) -> Markup {
    html! {
        @if let Some(after) = after {
            a.button rel="next" href={
                "?" @for (name, value) in filters { (name) "=" (percent_encode(value)) "&" }
                "after=" (percent_encode(&after.to_string()))
            } { "Next page" }
        }
    }
}

//! Builds Slack's messages. Text from a cluster goes only into `plain_text` objects, and is escaped, so it can mention
//! nobody and link nowhere.

use serde_json::{Value as Json, json};

use crate::{notification::Notification, pages::OutageReport};
use quorate_domain::{
    base::{id::ClusterName, text, time::format_duration},
    run::state::Run,
};
use quorate_explain::{GroupedRequestView, RequestGroupView, needs_full_review, request_token};
use quorate_http::chat::{CHAT_SNOOZE, ChatAction};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity, escape_for_slack};

/// Slack accepts 3,000 characters in a section, 150 in a header, and 50 blocks.
pub(super) const SECTION_BYTES_MAX: usize = 2900;
const HEADER_BYTES_MAX: usize = 140;
const REQUEST_BLOCKS_MAX: usize = 40;
/// The text of all requests together. Slack refuses a message that is much longer.
const REQUEST_BYTES_MAX: usize = 9000;

/// What one message should show now.
#[derive(Clone, Debug)]
pub(crate) struct Post {
    /// The same for as long as it is one message.
    pub(super) id: String,
    pub(super) cluster: ClusterName,
    /// The kind and key from which its resolution is worded.
    pub(super) kind: Kind,
    pub(super) key: String,
    /// False once its outage is over.
    pub(super) is_open: bool,
    pub(super) title: String,
    pub(super) body: String,
    /// The requests, with their buttons or links.
    pub(super) requests: Vec<Json>,
    /// The events for its thread, each with whether the channel must see it too.
    pub(super) events: Vec<(Notification, bool)>,
}

impl Post {
    pub(crate) fn for_notification(notification: &Notification) -> Self {
        Self {
            id: notification.key.clone(),
            cluster: notification.cluster.clone(),
            kind: notification.kind,
            key: notification.key.clone(),
            is_open: true,
            title: String::new(),
            body: format!("{}\n{}", notification.text, notification.command),
            requests: Vec::new(),
            events: Vec::new(),
        }
    }

    pub(crate) fn for_outage(report: &OutageReport<'_>, external_url: Option<&str>) -> Self {
        let (outage, cluster) = (&report.current.outage, report.cell.name());
        let worst = outage.pages.first().copied();
        let severity = worst.unwrap_or(Severity::Info);
        let news = report.announced_items(severity);
        // The end of a request is already in the thread.
        let is_refusal = |notification: &Notification| {
            notification.kind.is_event()
                && notification.run(report.cell).is_some_and(|run| run.approval_failure().is_some())
        };
        let events = report
            .current
            .items
            .iter()
            .filter(|item| item.is_due && !is_refusal(&item.notification));
        Self {
            id: outage.id.clone(),
            cluster: cluster.clone(),
            kind: Kind::Outage,
            key: report.page_key(severity),
            is_open: worst.is_some(),
            title: report.title(severity),
            body: format!("{}\nquorate why {cluster}", report.lines(false).join("\n")),
            requests: request_blocks(report, external_url),
            events: events
                .map(|item| {
                    (
                        item.notification.clone(),
                        news.contains_key(&item.notification.key)
                            || item.notification.kind == Kind::Down,
                    )
                })
                .collect(),
        }
    }
}

/// The fields of `chat.postMessage` and `chat.update` for a message. `text` is what a push notification shows.
pub(super) fn message_fields(title: &str, body: &str, requests: &[Json]) -> Json {
    let header = (!title.is_empty())
        .then(|| json!({"type": "header", "text": plain_text(title, HEADER_BYTES_MAX)}));
    let blocks: Vec<_> =
        header.into_iter().chain([section(body)]).chain(requests.iter().cloned()).collect();
    let text = if title.is_empty() { body.to_owned() } else { format!("{title}. {body}") };
    json!({
        "text": shorten(&text, SECTION_BYTES_MAX), "blocks": blocks,
        "mrkdwn": false, "parse": "none", "link_names": false, "unfurl_links": false,
    })
}

/// Escapes `text`, and cuts it to about `bytes_max`.
pub(super) fn shorten(text: &str, bytes_max: usize) -> String {
    crate::notification::clip(&escape_for_slack(text), bytes_max)
}

fn plain_text(text: &str, bytes_max: usize) -> Json {
    json!({"type": "plain_text", "text": shorten(text, bytes_max), "emoji": false})
}

fn section(text: &str) -> Json {
    json!({"type": "section", "text": plain_text(text, SECTION_BYTES_MAX)})
}

/// A section for each request that fits. Those of one playbook share their buttons, which cover no other.
fn request_blocks(report: &OutageReport<'_>, external_url: Option<&str>) -> Vec<Json> {
    let (cell, mut blocks, mut bytes) = (report.cell, Vec::new(), 0);
    let mut unlisted = report.requests().count();
    for group in RequestGroupView::of_runs(cell, report.requests(), report.now) {
        let (mut shown, mut reviews, mut runs) = (Vec::new(), Vec::new(), Vec::new());
        for request in &group.requests {
            let (text, count) = (describe(request), blocks.len() + shown.len() + reviews.len());
            let size = escape_for_slack(&text).len();
            let Some(run) = cell.state.runs.get(&request.run) else { continue };
            if count >= REQUEST_BLOCKS_MAX
                || bytes + size.min(SECTION_BYTES_MAX) > REQUEST_BYTES_MAX
            {
                break;
            }
            (bytes, unlisted) = (bytes + size.min(SECTION_BYTES_MAX), unlisted - 1);
            // A warning that was cut off must not be approved unread.
            if needs_full_review(cell, run) || size > SECTION_BYTES_MAX {
                reviews.extend([section(&text), review_link(run, external_url)]);
            } else {
                shown.push(section(&text));
                runs.push(run);
            }
        }
        if !shown.is_empty() || !reviews.is_empty() {
            blocks.push(section(&format!(
                "Approval needed for {}: {}",
                group.playbook, group.description
            )));
            let buttons = (!runs.is_empty()).then(|| buttons(cell.name(), &runs));
            blocks.extend(shown.into_iter().chain(buttons).chain(reviews));
        }
    }
    blocks.extend(
        (unlisted > 0)
            .then(|| section(&format!("{} will follow.", text::count(unlisted, "more request")))),
    );
    blocks
}

fn describe(request: &GroupedRequestView) -> String {
    let head = format!("{} ({})", request.problem, request.run.short());
    [head].iter().chain(&request.notes).map(String::as_str).collect::<Vec<_>>().join("\n")
}

fn review_link(run: &Run, external_url: Option<&str>) -> Json {
    let command = format!("`quorate why {}`", run.id.short());
    let text = match external_url {
        Some(url) => format!(
            "<{}/ui/runs/{}|Review it in quorate>, or run {command}.",
            escape_for_slack(url),
            run.id
        ),
        None => format!("Review it with {command}."),
    };
    json!({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": true}})
}

/// A button's value is the cluster, and then `RUN@TOKEN` for each request.
fn buttons(cluster: &ClusterName, runs: &[&Run]) -> Json {
    let requests =
        runs.iter().filter_map(|run| Some(format!("{}@{}", run.id.short(), request_token(run)?)));
    let value = [cluster.to_string()].into_iter().chain(requests).collect::<Vec<_>>().join(" ");
    let all = if runs.len() > 1 { format!(" all {}", runs.len()) } else { String::new() };
    let button = |action: ChatAction, label: &str| json!({"type": "button", "action_id": action, "text": plain_text(label, HEADER_BYTES_MAX), "value": value});
    let mut approve = button(ChatAction::Approve, &format!("Approve{all}"));
    approve["style"] = json!("primary");
    let mut elements = vec![approve, button(ChatAction::Deny, &format!("Deny{all}"))];
    if runs.iter().any(|run| run.incident.is_some()) {
        elements.push(button(
            ChatAction::Snooze,
            &format!("Deny and snooze {}", format_duration(CHAT_SNOOZE)),
        ));
    }
    json!({"type": "actions", "elements": elements})
}

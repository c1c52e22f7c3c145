//! Reads the notification channels in `notify`.

use crate::config::values::field::{Folder, only, url};
use quorate_domain::rules::{
    codes,
    yaml::{
        Node,
        read::{Fields, Sink, boolean, text},
    },
};
use quorate_targets::monitoring::notify::Channel;

pub(in crate::config) const PAGER_DUTY: &str = "https://events.pagerduty.com";

pub(in crate::config) fn read(
    node: &Node,
    folder: &Folder<'_>,
    sink: &mut Sink<'_>,
) -> Option<Vec<Channel>> {
    let mut fields = Fields::of(node, sink)?;
    let alertmanager = fields.get("alertmanager").and_then(|node| boolean(node, sink));
    let webhook =
        fields.get("webhook").and_then(|node| folder.file(only(node, "url_file", sink)?, sink));
    let pager = fields.get("pagerduty").and_then(|node| pager_duty(node, folder, sink));
    fields.finish(sink);
    let alertmanager = (alertmanager == Some(true)).then_some(Channel::Alertmanager);
    Some([alertmanager, webhook.map(Channel::Webhook), pager].into_iter().flatten().collect())
}

fn pager_duty(node: &Node, folder: &Folder<'_>, sink: &mut Sink<'_>) -> Option<Channel> {
    let mut fields = Fields::of(node, sink)?;
    let key_file = fields.need("routing_key_file", sink).and_then(|node| folder.file(node, sink));
    let base = fields.get("url").and_then(|node| url(node, false, sink));
    fields.finish(sink);
    let url = format!("{}/v2/enqueue", base.as_deref().unwrap_or(PAGER_DUTY));
    Some(Channel::PagerDuty { url, key_file: key_file? })
}

pub(in crate::config) fn runbook_url(node: &Node, sink: &mut Sink<'_>) -> Option<String> {
    let parsed = parse_runbook_url(text(node, sink)?);
    parsed.map_err(|message| sink.add(&codes::BAD_URL, &node.span, message)).ok()
}

/// Validates the URL of the runbook page, to which each link appends `#section`.
pub(crate) fn parse_runbook_url(text: &str) -> Result<String, &'static str> {
    let url = reqwest::Url::parse(text).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https" | "file") && url.fragment().is_none())
        // Prometheus expands `{{ }}` in annotations.
        .map(|url| url.as_str().replace('{', "%7B").replace('}', "%7D"))
        .ok_or("expected an http, https or file URL without a #fragment, such as https://wiki.example.net/runbooks")
}

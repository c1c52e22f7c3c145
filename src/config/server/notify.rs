//! Reads the notification channels in `notify`.

use crate::config::{
    Config,
    values::field::{BaseDir, read_sole_key, read_url},
};
use quorate_domain::rules::{
    codes,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, boolean, read_keyword, text},
    },
};
use quorate_targets::monitoring::notify::Channel;

pub(in crate::config) const PAGER_DUTY_URL: &str = "https://events.pagerduty.com";

/// The values of `group_by`. The first is the default.
pub(in crate::config) const GROUPINGS: [&str; 2] = ["event", "outage"];

pub(in crate::config) fn read(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) {
    let Some(mut fields) = MapReader::of(node, sink) else { return };
    let grouping = fields.get("group_by").and_then(|node| read_keyword(node, &GROUPINGS, sink));
    config.pages_by_outage = grouping == Some("outage");
    config.slack = fields.get("slack").and_then(|node| super::slack::read(node, folder, sink));
    let alertmanager = fields.get("alertmanager").and_then(|node| boolean(node, sink));
    let webhook = fields
        .get("webhook")
        .and_then(|node| folder.read_file_path(read_sole_key(node, "url_file", sink)?, sink));
    let pager = fields.get("pagerduty").and_then(|node| read_pager_duty(node, folder, sink));
    fields.finish(sink);
    let alertmanager = (alertmanager == Some(true)).then_some(Channel::Alertmanager);
    config.notify =
        [alertmanager, webhook.map(Channel::Webhook), pager].into_iter().flatten().collect();
}

fn read_pager_duty(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Channel> {
    let mut fields = MapReader::of(node, sink)?;
    let key_file =
        fields.require("routing_key_file", sink).and_then(|node| folder.read_file_path(node, sink));
    let base = fields.get("url").and_then(|node| read_url(node, false, sink));
    fields.finish(sink);
    let url = format!("{}/v2/enqueue", base.as_deref().unwrap_or(PAGER_DUTY_URL));
    Some(Channel::PagerDuty { url, key_file: key_file? })
}

pub(in crate::config) fn read_runbook_url(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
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

//! Reads the notification channels in `notify`.

use std::path::PathBuf;

use super::slack::{self, SlackKeys};
use crate::config::values::forms::{FILE, URL};
use quorate_domain::rules::{
    codes,
    keys::keys,
    yaml::{
        Node,
        read::{DiagnosticSink, text},
    },
};
use quorate_targets::monitoring::{notify::Channel, slack::SlackSettings};

keys! {
    pub(in crate::config) struct NotifyKeys {
        /// With `outage`, each outage is one page, whose severity follows its impact. With `event`, each request,
        /// failure or other event is a notification of its own.
        group_by: &'static str = or(["event", "outage"].as_slice(), "event");
        /// Sends notifications to each cluster's Alertmanager as the alert `QuorateNotice`.
        alertmanager: bool = or(BOOL, false);
        /// Sends notifications to a Slack-compatible webhook.
        webhook: Option<ChatWebhookKeys> = optional(nested());
        /// Sends notifications to the PagerDuty Events API v2.
        pagerduty: Option<PagerDutyKeys> = optional(nested());
        /// Posts each outage to Slack, with buttons to approve or deny its requests.
        slack: Option<SlackSettings> = optional(parsed(SlackKeys::schema, slack::read));
    }

    pub(in crate::config) struct ChatWebhookKeys {
        /// The file that contains the webhook URL, which is a secret.
        url_file: Option<PathBuf> = required(FILE);
    }

    pub(in crate::config) struct PagerDutyKeys {
        /// The file that contains the routing key.
        routing_key_file: Option<PathBuf> = required(FILE);
        /// The base URL of the Events API. Set it to use another service region.
        url: String = or(URL, "https://events.pagerduty.com");
    }
}

impl NotifyKeys {
    pub(super) fn channels(&self) -> Vec<Channel> {
        let webhook = self.webhook.as_ref().and_then(|it| it.url_file.clone());
        let pager = self.pagerduty.as_ref().and_then(|it| {
            let url = format!("{}/v2/enqueue", it.url);
            Some(Channel::PagerDuty { url, key_file: it.routing_key_file.clone()? })
        });
        let alertmanager = self.alertmanager.then_some(Channel::Alertmanager);
        [alertmanager, webhook.map(Channel::Webhook), pager].into_iter().flatten().collect()
    }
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

//! What `doctor` says about Slack.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use quorate_domain::base::text;
use quorate_explain::PreflightCheckView;
use quorate_http::ApiState;
use quorate_targets::monitoring::{notify::DeliveryError, slack::SlackSettings};

/// A part of the integration that can fail by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Connection,
    BotToken,
    Delivery,
}

impl Part {
    fn describe_failure(self, error: &str) -> String {
        let effect = match self {
            Self::Connection => "Buttons do not work",
            Self::BotToken => "Messages cannot be sent",
            Self::Delivery => "The last message was not accepted",
        };
        text::sentence(&format!("{effect}: {error}"))
    }
}

/// The last result of each part.
#[derive(Clone, Debug)]
pub(crate) struct SlackStatus {
    api: Arc<ApiState>,
    failures: Arc<Mutex<BTreeMap<Part, String>>>,
}

impl SlackStatus {
    pub(crate) fn new(api: Arc<ApiState>) -> Self {
        Self { api, failures: Arc::default() }
    }

    /// Forgets all results, after the settings have changed.
    pub(super) fn reset(&self, is_configured: bool) {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.api.set_chat_check(None);
        if is_configured {
            self.set(Part::Connection, Some("quorate is still connecting".into()));
        }
    }

    pub(crate) fn report_delivery(&self, error: Option<&DeliveryError>) {
        self.report(Part::Delivery, error);
    }

    /// Records a result, and logs it if it has changed.
    pub(super) fn report(&self, part: Part, error: Option<&DeliveryError>) {
        let error = error.map(ToString::to_string);
        if self.set(part, error.clone()) != error
            && let Some(error) = error
        {
            tracing::warn!(channel = "slack", "{}", part.describe_failure(&error));
        }
    }

    /// Returns the part's previous error.
    fn set(&self, part: Part, error: Option<String>) -> Option<String> {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let before = match error {
            Some(error) => failures.insert(part, error),
            None => failures.remove(&part),
        };
        self.api.set_chat_check(Some(check_view(&failures, "connected")));
        before
    }
}

fn check_view(failures: &BTreeMap<Part, String>, success: &str) -> PreflightCheckView {
    let each: Vec<_> = failures.iter().map(|(part, error)| part.describe_failure(error)).collect();
    let text = if each.is_empty() { success.to_owned() } else { each.join(" ") };
    PreflightCheckView { what: "chat".into(), of: "Slack".into(), ok: each.is_empty(), text }
}

/// Checks both tokens. It opens no connection, because that would take clicks away from a running server.
pub async fn preflight_slack(settings: &SlackSettings) -> PreflightCheckView {
    let (app, bot) = futures::join!(settings.request_socket_url(), settings.check_bot_token());
    let errors = [(Part::Connection, app.err()), (Part::BotToken, bot.err())];
    let failures = errors.into_iter().filter_map(|(part, error)| Some((part, error?.to_string())));
    check_view(&failures.collect(), "both tokens are accepted")
}

//! Parses a webhook body into valid alerts and errors, in one pass.
//!
//! Unknown fields are ignored. A value of the wrong type invalidates only its own alert, and only invalid JSON refuses
//! the whole body.

mod raw;
#[cfg(test)]
mod tests;

use serde::de::{Error as _, IgnoredAny};

pub(crate) use self::raw::ALERTS_MAX;
use self::raw::{
    AlertFieldError, BodyVisitor, JsonScalar, ListVisitor, ParsedAlertList, RawAlert,
    RawWebhookBody, deserialize_to_end,
};
use crate::error::{Refusal, truncate_value};
use quorate_domain::{
    alert::{Incoming, links::AlertLinks},
    base::time::Time,
};

/// The webhook format version that Alertmanager, Mimir and Cortex send.
const ALERTMANAGER_FORMAT_VERSION: &str = "4";
/// Grafana's format version. The fields that quorate reads are the same as in Alertmanager's.
pub(super) const GRAFANA_FORMAT_VERSION: &str = "1";

/// The `endsAt` that senders use for an alert without an end.
const UNSET_ENDS_AT: &str = "0001-01-01T00:00:00Z";

/// A parsed request body, with its valid and invalid alerts.
#[derive(Debug)]
pub(crate) struct WebhookDelivery {
    pub(crate) version: String,
    pub(crate) alerts: Vec<Incoming>,
    pub(crate) invalid: Vec<InvalidAlert>,
    pub(crate) truncated: u64,
    has_alerts: bool,
    too_many: bool,
}

/// An alert that cannot be used, and why.
#[derive(Debug)]
pub(crate) struct InvalidAlert {
    index: usize,
    field: &'static str,
    message: String,
}

impl From<InvalidAlert> for Refusal {
    fn from(invalid: InvalidAlert) -> Self {
        let InvalidAlert { index, field, message } = invalid;
        let position = format!("alerts[{index}]");
        let message = format!("{position}.{field}: {message}");
        Self::Unusable { message, field: Some(field.into()), position: Some(position) }
    }
}

/// Parses a webhook body. A resolved alert without `endsAt` ends at `now`.
pub(crate) fn parse(body: &[u8], now: Time) -> Result<WebhookDelivery, Refusal> {
    parse_json_body(body, "object", |text| {
        deserialize_to_end(
            text,
            BodyVisitor(|alert: RawAlert<'_>| alert.validate_webhook_alert(now)),
        )
        .map(delivery_from_raw)
    })
}

/// Parses the format that Prometheus and vmalert post to Alertmanager: a list of alerts without a status.
pub(super) fn parse_prometheus_alerts(body: &[u8], now: Time) -> Result<WebhookDelivery, Refusal> {
    parse_json_body(body, "list", |text| {
        let alerts = deserialize_to_end(
            text,
            ListVisitor(|alert: RawAlert<'_>| alert.into_incoming(None, now)),
        )?;
        let alerts = Some(alerts.ok_or_else(|| serde_json::Error::custom("found null"))?);
        let raw = RawWebhookBody {
            version: Some(JsonScalar::Text(ALERTMANAGER_FORMAT_VERSION.into())),
            truncated: None,
            external_url: None,
            alerts,
        };
        Ok(delivery_from_raw(raw))
    })
}

/// Parses a recording: concatenated request bodies of either format. An error gives the location and the problem.
pub fn parse_recording(text: &[u8], now: Time) -> Result<Vec<Incoming>, String> {
    let mut body_budget = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    let (mut alerts, mut from, mut nth) = (Vec::new(), 0, 0);
    while let Some(body) = body_budget.next() {
        body.map_err(|error| format!("invalid JSON: {error}"))?;
        let body = text[from..body_budget.byte_offset()].trim_ascii_start();
        (from, nth) = (body_budget.byte_offset(), nth + 1);
        let wrong = |refusal: Refusal| format!("body {nth}: {}", refusal.message());
        alerts.extend(parse_recorded_body(body, now).map_err(wrong)?);
    }
    Ok(alerts)
}

/// Parses one body of either format, and refuses it if any alert is invalid.
pub fn parse_recorded_body(body: &[u8], now: Time) -> Result<Vec<Incoming>, Refusal> {
    let read =
        if body.starts_with(b"[") { parse_prometheus_alerts(body, now) } else { parse(body, now) };
    let WebhookDelivery { alerts, invalid, .. } = read?.validate()?;
    invalid.into_iter().next().map_or(Ok(alerts), |first| Err(first.into()))
}

fn parse_json_body(
    body: &[u8],
    what: &str,
    read: impl FnOnce(&str) -> serde_json::Result<WebhookDelivery>,
) -> Result<WebhookDelivery, Refusal> {
    // Validate UTF-8 once for the whole body, so that serde need not check each string.
    let text = str::from_utf8(body).map_err(|error| Refusal::Unusable {
        message: format!("the body is not UTF-8: {error}"),
        field: None,
        position: Some(format!("byte {}", error.valid_up_to())),
    })?;
    read(text).map_err(|error| Refusal::Unusable {
        message: format!("the body is not a JSON {what}: {error}"),
        field: None,
        position: Some(format!("line {} column {}", error.line(), error.column())),
    })
}

fn delivery_from_raw(raw: RawWebhookBody<'_>) -> WebhookDelivery {
    let has_alerts = raw.alerts.is_some();
    let ParsedAlertList { mut alerts, links, invalid, too_many } = raw.alerts.unwrap_or_default();
    let version = raw.version.and_then(JsonScalar::into_text).unwrap_or_default().into_owned();
    // Grafana's `externalURL` does not lead to an Alertmanager.
    let external_url = raw
        .external_url
        .and_then(JsonScalar::into_text)
        .filter(|_| version != GRAFANA_FORMAT_VERSION);
    for (alert, sent) in alerts.iter_mut().zip(&links).filter(|(alert, _)| alert.firing) {
        let urls = AlertLinks {
            external_url: external_url.as_deref().unwrap_or_default(),
            generator_url: sent.generator.as_deref().unwrap_or_default(),
            silence_url: sent.silence.as_deref().unwrap_or_default(),
        };
        urls.add_to(&mut alert.annotations);
    }
    let named = |(index, (field, message))| InvalidAlert { index, field, message };
    WebhookDelivery {
        version,
        alerts,
        invalid: invalid.into_iter().map(named).collect(),
        truncated: raw.truncated.map_or(0, |truncated| truncated.number_or_zero()),
        has_alerts,
        too_many,
    }
}

impl WebhookDelivery {
    /// Refuses a body with an unknown version, without an `alerts` list, or with too many alerts.
    pub(super) fn validate(self) -> Result<Self, Refusal> {
        let missing = |field: &str, what: &str| Refusal::Unusable {
            message: format!(
                "The body has no {what}. quorate only reads the standard webhook format, so remove any custom \
                 `payload` from Alertmanager's webhook_config."
            ),
            field: Some(field.into()),
            position: None,
        };
        match self.version.as_str() {
            ALERTMANAGER_FORMAT_VERSION | GRAFANA_FORMAT_VERSION => {}
            "" => return Err(missing("version", "`version`")),
            other => {
                let other = truncate_value(other);
                let message = format!(
                    "unsupported webhook version {other:?}; expected \"4\" (Alertmanager) or \"1\" (Grafana)"
                );
                let field = Some("version".into());
                return Err(Refusal::Unusable { message, field, position: None });
            }
        }
        if !self.has_alerts {
            return Err(missing("alerts", "`alerts` list"));
        }
        if self.too_many {
            return Err(Refusal::TooLarge(format!(
                "the body has more than {ALERTS_MAX} alerts; set `max_alerts` in Alertmanager's \
                 webhook_config"
            )));
        }
        Ok(self)
    }
}

fn missing_field_error(field: &'static str) -> AlertFieldError {
    (field, "is missing".into())
}

impl RawAlert<'_> {
    fn validate_webhook_alert(mut self, now: Time) -> Result<Incoming, AlertFieldError> {
        let firing = match self.status.take().and_then(JsonScalar::into_text).as_deref() {
            Some("firing") => true,
            Some("resolved") => false,
            Some(other) => {
                return Err(("status", format!("{:?} is not a status", truncate_value(other))));
            }
            None if self.is_no_object => return self.into_incoming(None, now),
            None => return Err(("status", "`firing` or `resolved` is needed".into())),
        };
        self.into_incoming(Some(firing), now)
    }

    /// Validates the alert. If `firing` is `None`, `endsAt` determines whether it fires, and `startsAt` is optional.
    fn into_incoming(self, firing: Option<bool>, now: Time) -> Result<Incoming, AlertFieldError> {
        if self.is_no_object {
            return Err(("labels", "an alert must be an object with labels".into()));
        }
        let labels = self.labels.ok_or_else(|| missing_field_error("labels"))?;
        let labels = labels.0.map_err(|message| ("labels", message))?;
        let starts_at = parse_time_field("startsAt", self.starts_at)?;
        let ends_at =
            if firing == Some(true) { None } else { parse_time_field("endsAt", self.ends_at)? };
        let at_least = firing.is_none().then(|| ends_at.map_or(now, |end| end.min(now)));
        let starts_at = starts_at.or(at_least).ok_or_else(|| missing_field_error("startsAt"))?;
        Ok(Incoming {
            annotations: self.annotations,
            ..Incoming::new(labels, firing, starts_at, ends_at, now)
        })
    }
}

fn parse_time_field(
    field: &'static str,
    given: Option<JsonScalar<'_>>,
) -> Result<Option<Time>, AlertFieldError> {
    let Some(given) = given.filter(|given| !matches!(given, JsonScalar::Null)) else {
        return Ok(None);
    };
    let text = given.into_text().ok_or_else(|| (field, "must be a string".to_owned()))?;
    // An end in the year 9999 or later means "never".
    let year = || text.trim_start_matches('+').split('-').next()?.parse::<u64>().ok();
    if field == "endsAt" && (text.is_empty() || text == UNSET_ENDS_AT || year() >= Some(9999)) {
        return Ok(None);
    }
    truncate_value(&text).parse::<Time>().map(Some).map_err(|error| (field, error.to_string()))
}

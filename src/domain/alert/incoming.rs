//! An alert as received from a sender, and its effect on the alert table.

use super::labels::Labels;
use crate::base::time::Time;

/// `0001-01-01T00:00:00Z`, the `endsAt` that senders use for an alert without an end.
pub(super) const NO_TIME: Time = Time(-62_135_596_800_000);

/// The maximum total size of the annotation names and values that are kept of one alert. A summary, a description and
/// a runbook URL need a few hundred bytes.
pub const ANNOTATIONS_BYTES_MAX: usize = 4 << 10;

/// One alert from a webhook request or an Alertmanager list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    /// The labels, which identify the alert.
    pub labels: Labels,
    /// Whether the alert is firing.
    pub firing: bool,
    /// The start time, by the sender's clock.
    pub starts_at: Time,
    /// The end time, by the sender's clock. Set only if the alert is resolved.
    pub ends_at: Option<Time>,
    /// Whether Alertmanager suppresses the alert. `None` for webhooks, which do not report this.
    pub silenced: Option<bool>,
    /// The annotations, if the alert has any.
    pub annotations: Option<Labels>,
}

impl Incoming {
    /// Builds an alert from its own `status`, never its group's. Without a status (`POST /api/v2/alerts`), it is firing
    /// if its end is missing or in the future. A resolve without an end time ends at `now`.
    pub fn new(
        labels: Labels,
        is_status_firing: Option<bool>,
        starts_at: Time,
        ends_at: Option<Time>,
        now: Time,
    ) -> Self {
        let ends_at = ends_at.filter(|end| *end != NO_TIME);
        let firing = is_status_firing.unwrap_or_else(|| ends_at.is_none_or(|end| end > now));
        let ends_at = if firing { None } else { Some(ends_at.unwrap_or(now)) };
        Self { labels, firing, starts_at, ends_at, silenced: None, annotations: None }
    }
}

/// The effect of an incoming alert on the table. Each variant holds the row ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertArrival {
    /// The label set is new. The row must be written.
    New(i64),
    /// The row must be written, because the alert started or stopped firing, got a later end time, was silenced or
    /// unsilenced, or appeared for the first time in a webhook or in Alertmanager's list of active alerts.
    Changed(i64),
    /// The alert repeats the known state, and needs no write.
    Repeat(i64),
    /// The message is ignored as stale: it is about an earlier period of firing that has already ended.
    Stale(i64),
}

impl AlertArrival {
    /// The row ID.
    pub fn id(self) -> i64 {
        match self {
            Self::New(id) | Self::Changed(id) | Self::Repeat(id) | Self::Stale(id) => id,
        }
    }

    /// Whether the row must be written before the request is acknowledged.
    pub fn needs_write(self) -> bool {
        match self {
            Self::New(_) | Self::Changed(_) => true,
            Self::Repeat(_) | Self::Stale(_) => false,
        }
    }
}

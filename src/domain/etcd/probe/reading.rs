//! A probe's answer: a value, a definite no, or unknown with a cause.
//!
//! Unknown never means healthy or down. `verdict` combines the readings and decides what follows.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;

/// Why a reading is unknown. The values are a label of `quorate_evidence_unknown_total`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum UnknownReadingCause {
    /// No answer in time.
    Timeout,
    /// The connection was refused or reset.
    Refused,
    /// The TLS handshake failed.
    Tls,
    /// The target answered, but rejected quorate's credentials or permissions.
    Auth,
    /// An answer that is too old to count.
    Stale,
    /// The series or object is no longer there.
    Vanished,
    /// Two answers contradict each other.
    Conflicting,
    /// quorate itself could not send the probe.
    #[serde(rename = "blind")]
    #[strum(serialize = "blind")]
    LocalFault,
    /// The target does not support the request.
    Unsupported,
    /// The volume that held the member's data is not mounted.
    Unmounted,
    /// The answer is not trusted: it is a negative report from a source that did not see the member while it served, or
    /// it describes another member.
    #[serde(rename = "unearned")]
    #[strum(serialize = "unearned")]
    UntrustedSource,
    /// The inventory does not configure this source.
    NotConfigured,
}

impl UnknownReadingCause {
    /// The name used in metric labels, JSON and messages.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A kind of source. Readings from the same kind tend to fail together.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SourceKind {
    /// Requests from quorate to the client port, peer port and metrics listener.
    Network,
    /// Inside the host, through its transport: process, data directory.
    Host,
    /// What Prometheus scraped.
    Prometheus,
    /// The Kubernetes API.
    Kubernetes,
    /// Running members' reports on their peer connections.
    Peers,
}

impl SourceKind {
    /// The name used in metric labels, JSON and messages.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A value, or unknown with a cause and what was seen instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadingValue<T> {
    /// The probe returned a value.
    ///
    /// The value is boxed because each cluster keeps its last readings, and routine probes leave most of them unknown.
    Known(Box<T>),
    /// The probe returned no usable value.
    Unknown {
        /// The kind of failure.
        cause: UnknownReadingCause,
        /// A description for operators.
        detail: Cow<'static, str>,
    },
}

impl<T> ReadingValue<T> {
    /// Wraps a value.
    pub fn known(value: T) -> Self {
        Self::Known(Box::new(value))
    }
}

/// One answered or unanswered probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading<T> {
    /// The value, or why it is unknown.
    pub answer: ReadingValue<T>,
    /// When the answer (or its absence) was established.
    pub at: Time,
    /// How long the probe took, in milliseconds.
    pub took_ms: u32,
    /// Whether the answer was discarded because it describes another member's data. The reading is then unknown, with
    /// the cause `UnknownReadingCause::UntrustedSource`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_foreign_data: bool,
}

impl<T> Reading<T> {
    /// An answered probe.
    pub fn known(value: T, at: Time, took_ms: u32) -> Self {
        Self { answer: ReadingValue::known(value), at, took_ms, is_foreign_data: false }
    }

    /// An unanswered probe.
    pub fn unknown(
        cause: UnknownReadingCause,
        detail: impl Into<Cow<'static, str>>,
        at: Time,
        took_ms: u32,
    ) -> Self {
        let answer = ReadingValue::Unknown { cause, detail: detail.into() };
        Self { answer, at, took_ms, is_foreign_data: false }
    }

    /// The value, where there is one.
    pub fn value(&self) -> Option<&T> {
        match &self.answer {
            ReadingValue::Known(value) => Some(value),
            ReadingValue::Unknown { .. } => None,
        }
    }

    /// The cause, where there is no value.
    pub fn cause(&self) -> Option<UnknownReadingCause> {
        match &self.answer {
            ReadingValue::Known(_) => None,
            ReadingValue::Unknown { cause, .. } => Some(*cause),
        }
    }

    /// The description of the failure, if there is no value.
    pub fn detail(&self) -> Option<&str> {
        match &self.answer {
            ReadingValue::Known(_) => None,
            ReadingValue::Unknown { detail, .. } => Some(detail),
        }
    }

    /// The reason for a TLS or authentication failure, in which the target answered but rejected quorate.
    pub fn rejection_reason(&self) -> Option<&str> {
        match &self.answer {
            ReadingValue::Unknown {
                cause: UnknownReadingCause::Tls | UnknownReadingCause::Auth,
                detail,
            } => Some(detail),
            ReadingValue::Unknown { .. } | ReadingValue::Known(_) => None,
        }
    }

    /// Whether the target answered, even with a rejection or an untrusted value.
    pub fn has_answered(&self) -> bool {
        match self.cause() {
            None
            | Some(
                UnknownReadingCause::Tls
                | UnknownReadingCause::Auth
                | UnknownReadingCause::Unsupported
                | UnknownReadingCause::Conflicting
                | UnknownReadingCause::UntrustedSource,
            ) => true,
            Some(
                UnknownReadingCause::Timeout
                | UnknownReadingCause::Refused
                | UnknownReadingCause::Stale
                | UnknownReadingCause::Vanished
                | UnknownReadingCause::LocalFault
                | UnknownReadingCause::Unmounted
                | UnknownReadingCause::NotConfigured,
            ) => false,
        }
    }

    /// The description of an answer that was ignored as untrusted or contradictory.
    pub fn untrusted_detail(&self) -> Option<&str> {
        match &self.answer {
            ReadingValue::Unknown {
                cause:
                    UnknownReadingCause::UntrustedSource
                    | UnknownReadingCause::Unmounted
                    | UnknownReadingCause::Conflicting,
                detail,
            } => Some(detail),
            ReadingValue::Unknown { .. } | ReadingValue::Known(_) => None,
        }
    }

    /// The description of the missing volume, if the cause is `unmounted`.
    pub fn unmounted_detail(&self) -> Option<&str> {
        self.untrusted_detail().filter(|_| self.cause() == Some(UnknownReadingCause::Unmounted))
    }

    /// Whether the probe was attempted. False only if the cause is `not_configured`.
    pub fn was_attempted(&self) -> bool {
        self.cause() != Some(UnknownReadingCause::NotConfigured)
    }
}

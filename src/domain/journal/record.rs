//! The journal's record types, which cover every decision and action.
//!
//! Each record is stored with its kind and version. Older versions always stay readable. A kind or version from a later
//! release is an error and is never skipped, because that would replay a different history. For the same reason,
//! [`Record::encode`] decodes its own output and rejects a record that does not round-trip.

use serde::{Deserialize, Serialize};

use super::{
    disruptions::DisruptionEvent, doubts::DoubtEvent, health::HealthChanged,
    kept::RetainedFilesChanged, legacy_text, schema1,
};
use crate::{
    base::{
        attribution::Attribution,
        id::{EtcdId, LossId, MemberName, RunId},
        kinds,
        time::Time,
    },
    etcd::{probe::evidence::Attestation, recovery::loss::LossRecord},
    host::machines::{BootRiskChange, PowerMapping},
    incident::{
        IncidentEvent, IncidentRecord,
        backoff::{Attempt, Subject},
    },
    inventory::discovery::DiscoveredMembers,
    run::event::{RunEvent, RunRecord},
};

/// The record format version that is written. Version 2 adds phases, `require` steps and timeout messages to plans, and
/// loss records for causes other than a rebuild. Version 3 adds the incident outcome `deleted`, a plan's
/// locks, disruptions, power mappings, boot risks, discovered members, diagnostics, links between incidents, and
/// the observations of an incident's subject. Version 4 adds renewed approval requests, two open runs in an incident,
/// the follow-up `return_to_service`, a plan's `returns_node`, the lock `serial`, the check `attested-off`, and
/// snoozes and retries of incidents. Version 5 adds doubts about the history, the losses that accepting one records,
/// and fields for what `legacy_text` recovers from the messages of earlier versions.
pub const VERSION: u16 = 5;

/// A check that continues after its run has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUp {
    /// The run that created the follow-up.
    pub run: RunId,
    /// The kind of check.
    pub kind: FollowUpKind,
    /// When the check starts.
    pub from: Time,
    /// When the follow-up expires. The kinds `Leftovers` and `Marks` do not expire: they last until what the run left
    /// behind has been cleaned up.
    pub until: Time,
    /// The ID of the etcd cluster that the follow-up applies to.
    pub cluster_id: EtcdId,
}

/// The kind of check that a follow-up performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FollowUpKind {
    /// Verifies again that all members hold the same data.
    #[serde(rename = "proof")]
    DataComparison,
    /// Watches for members of the old cluster that come back.
    #[serde(rename = "zombies")]
    OldMembers,
    /// Tracks the manual work that an abandoned repair left, until it is done.
    Leftovers,
    /// Tracks the cordons, taints and pauses that a run could not remove from Kubernetes objects, until they are gone.
    Marks,
    /// Waits for a repaired node to be healthy, then removes the cordon and taints of its repair.
    ReturnToService,
}

impl FollowUpKind {
    /// Whether it concerns etcd, and not Kubernetes objects.
    pub(crate) fn is_of_etcd(self) -> bool {
        !matches!(self, Self::Marks | Self::ReturnToService)
    }
}

/// One journal record.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// An event of an incident.
    Incident(IncidentRecord),
    /// An event of a run.
    Run(RunRecord),
    /// A repair attempt ended.
    AttemptEnded(AttemptRecord),
    /// Data may have been lost.
    LossRecorded(LossRecord),
    /// An operator acknowledged a loss record.
    LossAcknowledged(LossAcknowledgedRecord),
    /// An operator attested that a member is permanently lost.
    Attested(AttestedRecord),
    /// An attestation ended before it expired.
    AttestationEnded(AttestationEnded),
    /// An operator paused the cluster.
    Paused(Paused),
    /// An operator ended the pause.
    Unpaused(Attribution),
    /// A follow-up was scheduled.
    FollowUpSet(FollowUp),
    /// A follow-up ended or reported a finding.
    FollowUpReported(FollowUpReport),
    /// The health of one or more components changed.
    HealthChanged(HealthChanged),
    /// A run left files on the hosts, or their removal progressed.
    RetainedFilesChanged(RetainedFilesChanged),
    /// A node was disrupted or released, or the circuit breaker tripped or was reset.
    DisruptionChanged(DisruptionEvent),
    /// A running host was compared with its power controller's report, with a new result.
    PowerMappingChecked(PowerMapping),
    /// A member became unsafe to start by booting its host, or safe again.
    BootRiskChanged(BootRiskChange),
    /// The members of a cluster with only `etcd.endpoints` were found, or have changed.
    MembersDiscovered(DiscoveredMembers),
    /// A doubt about the cluster's history arose or ended.
    DoubtChanged(DoubtEvent),
}

/// See [`Record::AttemptEnded`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AttemptRecord {
    /// The subject that the attempt tried to repair.
    pub subject: Subject,
    /// The attempt and its outcome.
    #[serde(flatten)]
    pub attempt: Attempt,
}

/// See [`Record::LossAcknowledged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossAcknowledgedRecord {
    /// The ID of the loss record.
    pub loss: LossId,
    /// The operator and their reason.
    #[serde(flatten)]
    pub attribution: Attribution,
}

/// See [`Record::Attested`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttestedRecord {
    /// The member that is attested as lost.
    pub member: MemberName,
    /// The operator, their reason and the expiry time.
    #[serde(flatten)]
    pub attestation: Attestation,
}

/// See [`Record::AttestationEnded`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttestationEnded {
    /// The member whose attestation ended.
    pub member: MemberName,
    /// Why the attestation ended.
    pub why: String,
}

/// See [`Record::Paused`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// The operator and their reason.
    #[serde(flatten)]
    pub attribution: Attribution,
    /// When the pause expires. `None` means never.
    pub until: Option<Time>,
}

/// See [`Record::FollowUpReported`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUpReport {
    /// The run that created the follow-up.
    pub run: RunId,
    /// The kind of follow-up.
    pub kind: FollowUpKind,
    /// Whether the check found no problem.
    #[serde(rename = "is_well")]
    pub is_healthy: bool,
    /// Whether the follow-up has ended.
    pub ended: bool,
    /// A description of the finding.
    pub text: String,
}

/// An error decoding a stored record.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The kind or version is unknown, so a later release wrote the record.
    #[error(
        "journal record {kind:?} version {ver} was written by a later quorate; upgrade quorate"
    )]
    Unknown {
        /// The record's kind.
        kind: String,
        /// The record's version.
        ver: u16,
    },
    /// The body does not match the format of its kind.
    #[error("journal record {kind:?} version {ver} cannot be read")]
    Body {
        /// The record's kind.
        kind: String,
        /// The record's version.
        ver: u16,
        /// The JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// The body is valid, but belongs to a different kind.
    #[error("journal record {kind:?} holds the body of {body:?}")]
    OtherKind {
        /// The kind stored with the record.
        kind: String,
        /// The kind that the body decodes to.
        body: &'static str,
    },
}

/// Why a record must not be written.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The encoded record does not decode, so it would block every later startup.
    #[error("record {kind:?} could not be read back, so it is not written")]
    Lost {
        /// The record's kind.
        kind: &'static str,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// The encoded record decodes to a different value, so a restart would replay a different history.
    #[error("record {kind:?} changed when it was read back, so it is not written")]
    Changed {
        /// The record's kind.
        kind: &'static str,
    },
}

kinds! { Record {
    Self::AttemptEnded(_) => "attempt_ended",
    Self::LossRecorded(_) => "loss_recorded",
    Self::LossAcknowledged(_) => "loss_acknowledged",
    Self::Attested(_) => "attested",
    Self::AttestationEnded(_) => "word_ended",
    Self::Paused(_) => "paused",
    Self::Unpaused(_) => "unpaused",
    Self::FollowUpSet(_) => "watch_set",
    Self::FollowUpReported(_) => "watch_reported",
    Self::HealthChanged(_) => "health_changed",
    Self::RetainedFilesChanged(_) => "kept_changed",
    Self::DisruptionChanged(_) => "disruption_changed",
    Self::PowerMappingChecked(_) => "power_mapping_checked",
    Self::BootRiskChanged(_) => "boot_risk_changed",
    Self::MembersDiscovered(_) => "members_discovered",
    Self::DoubtChanged(_) => "doubt_changed",
} else {
    Self::Incident(record) => record.event.kind(),
    Self::Run(record) => record.event.kind(),
} }

impl Record {
    /// Encodes the body as JSON, and verifies that it decodes to this record.
    pub fn encode(&self) -> Result<String, EncodeError> {
        let (kind, body) = (self.kind(), self.to_json());
        let read = Self::decode(kind, VERSION, &body);
        let read = read.map_err(|source| EncodeError::Lost { kind, source })?;
        if read == *self { Ok(body) } else { Err(EncodeError::Changed { kind }) }
    }

    fn to_json(&self) -> String {
        let body = match self {
            Self::Incident(record) => serde_json::to_string(record),
            Self::Run(record) => serde_json::to_string(record),
            Self::AttemptEnded(record) => serde_json::to_string(record),
            Self::LossRecorded(record) => serde_json::to_string(record),
            Self::LossAcknowledged(record) => serde_json::to_string(record),
            Self::Attested(record) => serde_json::to_string(record),
            Self::AttestationEnded(record) => serde_json::to_string(record),
            Self::Paused(record) => serde_json::to_string(record),
            Self::Unpaused(record) => serde_json::to_string(record),
            Self::FollowUpSet(record) => serde_json::to_string(record),
            Self::FollowUpReported(record) => serde_json::to_string(record),
            Self::HealthChanged(record) => serde_json::to_string(record),
            Self::RetainedFilesChanged(record) => serde_json::to_string(record),
            Self::DisruptionChanged(record) => serde_json::to_string(record),
            Self::PowerMappingChecked(record) => serde_json::to_string(record),
            Self::BootRiskChanged(record) => serde_json::to_string(record),
            Self::MembersDiscovered(record) => serde_json::to_string(record),
            Self::DoubtChanged(record) => serde_json::to_string(record),
        };
        body.expect("our own records hold only text keys")
    }

    /// Decodes a record of this or any earlier release.
    pub fn decode(kind: &str, ver: u16, body: &str) -> Result<Self, DecodeError> {
        if !(1..=VERSION).contains(&ver) || !kinds().any(|known| known == kind) {
            return Err(DecodeError::Unknown { kind: kind.into(), ver });
        }
        let read = Self::parse(kind, body)
            .or_else(|error| Self::parse(kind, &schema1::upgrade_record(kind, body).ok_or(error)?));
        let mut read =
            read.map_err(|source| DecodeError::Body { kind: kind.into(), ver, source })?;
        if ver < legacy_text::FIELDS_VERSION {
            legacy_text::recover_fields(&mut read);
        }
        match read.kind() {
            same if same == kind => Ok(read),
            body => Err(DecodeError::OtherKind { kind: kind.into(), body }),
        }
    }

    /// Parses a body in the current format.
    fn parse(kind: &str, body: &str) -> serde_json::Result<Self> {
        match kind {
            "attempt_ended" => serde_json::from_str(body).map(Self::AttemptEnded),
            "loss_recorded" => serde_json::from_str(body).map(Self::LossRecorded),
            "loss_acknowledged" => serde_json::from_str(body).map(Self::LossAcknowledged),
            "attested" => serde_json::from_str(body).map(Self::Attested),
            "word_ended" => serde_json::from_str(body).map(Self::AttestationEnded),
            "paused" => serde_json::from_str(body).map(Self::Paused),
            "unpaused" => serde_json::from_str(body).map(Self::Unpaused),
            "watch_set" => serde_json::from_str(body).map(Self::FollowUpSet),
            "watch_reported" => serde_json::from_str(body).map(Self::FollowUpReported),
            "health_changed" => serde_json::from_str(body).map(Self::HealthChanged),
            "kept_changed" => serde_json::from_str(body).map(Self::RetainedFilesChanged),
            "disruption_changed" => serde_json::from_str(body).map(Self::DisruptionChanged),
            "power_mapping_checked" => serde_json::from_str(body).map(Self::PowerMappingChecked),
            "boot_risk_changed" => serde_json::from_str(body).map(Self::BootRiskChanged),
            "members_discovered" => serde_json::from_str(body).map(Self::MembersDiscovered),
            "doubt_changed" => serde_json::from_str(body).map(Self::DoubtChanged),
            kind if IncidentEvent::KINDS.contains(&kind) => {
                serde_json::from_str(body).map(Self::Incident)
            }
            _ => serde_json::from_str(body).map(Self::Run),
        }
    }
}

/// The names of all record kinds.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    let all = [IncidentEvent::KINDS, RunEvent::KINDS, Record::KINDS];
    all.into_iter().flatten().copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn pause_record(until: i64) -> Record {
        let attribution = Attribution { by: "anna".into(), reason: "maintenance".into() };
        Record::Paused(Paused { attribution, until: Some(Time(until)) })
    }

    #[test]
    fn unreadable_record_is_not_encoded() {
        assert!(pause_record(1_795_000_000_000).encode().is_ok());
        let lost = pause_record(i64::MAX).encode().unwrap_err();
        assert!(matches!(lost, EncodeError::Lost { kind: "paused", .. }), "{lost}");
    }

    #[test]
    fn mismatched_body_is_rejected() {
        let body = pause_record(0).encode().unwrap();
        assert!(Record::decode("attested", VERSION, &body).is_err());
        let run = r#"{"run":"run_0193b8c5-0000-7000-8000-000000000001","event":"verified"}"#;
        assert!(Record::decode("verified", VERSION, run).is_ok());
        let other = Record::decode("run_parked", VERSION, run).unwrap_err();
        assert!(matches!(other, DecodeError::OtherKind { body: "verified", .. }), "{other}");
    }

    #[test]
    fn no_two_events_share_a_kind() {
        let all: BTreeSet<_> = kinds().collect();
        assert_eq!(all.len(), kinds().count());
    }
}

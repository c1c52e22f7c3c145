//! The alarms that etcd raises about its own store.
//!
//! Every member reports all alarms of its cluster. NOSPACE and CORRUPT both block writes, and snapshots preserve
//! both. Under CORRUPT, members still serve reads, hashes and membership changes.

use std::collections::BTreeSet;

use crate::{
    base::id::EtcdId,
    etcd::probe::evidence::{EtcdEvidence, MemberStatus},
};

/// The alarm for a database that has reached its quota.
pub const NOSPACE: &str = "NOSPACE";
/// The alarm for a member whose data differs from the others'.
pub const CORRUPT: &str = "CORRUPT";

/// An active alarm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// `NOSPACE` or `CORRUPT`.
    pub kind: String,
    /// The affected member. `None` if etcd did not name one.
    pub member_id: Option<EtcdId>,
}

impl Alarm {
    /// Parses a status error such as `memberID:9372538179322589801 alarm:NOSPACE `. `None` for any other error.
    fn parse(error: &str) -> Option<Self> {
        let field = |name: &str| error.split_whitespace().find_map(|it| it.strip_prefix(name));
        let about = field("memberID:").and_then(|id| id.parse().ok()).map(EtcdId);
        Some(Self { kind: field("alarm:")?.to_owned(), member_id: about })
    }
}

/// The alarms in a member's status.
pub fn alarms(status: &MemberStatus) -> impl Iterator<Item = Alarm> {
    status.errors.iter().filter_map(|error| Alarm::parse(error))
}

/// The kinds of active alarms in a cluster. `None` if no member answers.
pub fn active_alarm_kinds(evidence: &EtcdEvidence) -> Option<BTreeSet<String>> {
    let mut statuses =
        evidence.members.values().filter_map(|member| member.client.value()).peekable();
    statuses.peek()?;
    Some(statuses.flat_map(alarms).map(|alarm| alarm.kind).collect())
}

/// Describes an alarm's effect on clients.
pub fn describe_effect(kind: &str) -> String {
    match kind {
        NOSPACE => "a NOSPACE alarm is raised, so etcd rejects writes".into(),
        CORRUPT => {
            "a CORRUPT alarm is raised (a member's data differs), so etcd rejects writes".into()
        }
        other => format!("an alarm is raised: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_alarm_errors() {
        let alarm = |kind: &str, about| Some(Alarm { kind: kind.into(), member_id: about });
        let cases = [
            (
                "memberID:9372538179322589801 alarm:NOSPACE ",
                alarm(NOSPACE, Some(EtcdId(9_372_538_179_322_589_801))),
            ),
            ("alarm:CORRUPT ", alarm(CORRUPT, None)),
            ("etcdserver: no leader", None),
        ];
        for (text, expected) in cases {
            assert_eq!(Alarm::parse(text), expected, "{text}");
        }
    }
}

//! The alarms that etcd raises about its own store.
//!
//! Every member reports all alarms of its cluster. NOSPACE blocks writes and CORRUPT blocks all requests. Snapshots
//! preserve both.

use std::collections::BTreeSet;

use crate::{
    base::id::EtcdId,
    etcd::probe::evidence::{Evidence, Status},
};

/// The quota is used up.
pub const NOSPACE: &str = "NOSPACE";
/// A member's data is not what the others have.
pub const CORRUPT: &str = "CORRUPT";

/// An alarm that stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// `NOSPACE` or `CORRUPT`.
    pub kind: String,
    /// The member that it is about; `None` where etcd could not tell.
    pub about: Option<EtcdId>,
}

impl Alarm {
    /// Reads `memberID:9372538179322589801 alarm:NOSPACE `; anything else is another complaint.
    fn parse(complaint: &str) -> Option<Self> {
        let field = |name: &str| complaint.split_whitespace().find_map(|it| it.strip_prefix(name));
        let about = field("memberID:").and_then(|id| id.parse().ok()).map(EtcdId);
        Some(Self { kind: field("alarm:")?.to_owned(), about })
    }
}

/// The alarms that a member tells.
pub fn alarms(status: &Status) -> impl Iterator<Item = Alarm> {
    status.errors.iter().filter_map(|complaint| Alarm::parse(complaint))
}

/// The kinds of alarms that stand in a cluster; `None` where no member answers.
pub fn standing(evidence: &Evidence) -> Option<BTreeSet<String>> {
    let mut told = evidence.members.values().filter_map(|member| member.client.value()).peekable();
    told.peek()?;
    Some(told.flat_map(alarms).map(|alarm| alarm.kind).collect())
}

/// What an alarm means for clients.
pub fn meaning(kind: &str) -> String {
    match kind {
        NOSPACE => "a NOSPACE alarm is raised, so etcd rejects writes".into(),
        CORRUPT => {
            "a CORRUPT alarm is raised (a member's data differs), so etcd rejects requests".into()
        }
        other => format!("an alarm is raised: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_told_from_other_complaints() {
        let alarm = |kind: &str, about| Some(Alarm { kind: kind.into(), about });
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

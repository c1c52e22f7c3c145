//! The validity period of a certificate that a cluster depends on.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::base::{id::MemberName, time::Time};

/// A certificate's validity period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateValidity {
    /// Names the certificate in messages, such as `the client port of m1`.
    #[serde(rename = "whose")]
    pub owner: String,
    /// The start of the validity period.
    pub from: Time,
    /// The expiry time.
    pub until: Time,
    /// Who presents the certificate. Known only for the certificates of a cluster probe.
    #[serde(skip)]
    pub holder: CertificateHolder,
}

/// The party that presents a certificate in a connection to etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CertificateHolder {
    /// A member, on its client or peer port.
    Member(MemberName),
    /// quorate, as etcd's client.
    Quorate,
    /// Neither, as for a CA.
    #[default]
    Other,
}

impl CertificateValidity {
    /// Whether renewal is overdue: the certificate expires within two weeks, or within a tenth of its lifetime if that
    /// is shorter.
    pub fn is_renewal_overdue(&self, now: Time) -> bool {
        self.expires_within(EXPIRY_WARNING_PERIOD, now)
    }

    /// Whether renewal is due: the certificate expires within 30 days, or within a tenth of its lifetime if that is
    /// shorter.
    pub fn is_renewal_due(&self, now: Time) -> bool {
        self.expires_within(RENEWAL_PERIOD, now)
    }

    fn expires_within(&self, period: Duration, now: Time) -> bool {
        let lifetime = self.until.since(self.from);
        now.after((lifetime / 10).min(period)) >= self.until
    }
}

/// For each member whose certificates were read, whether one of them is due for renewal.
pub fn renewal_due_by_member(
    certificates: &[CertificateValidity],
    now: Time,
) -> BTreeMap<&MemberName, bool> {
    let mut members = BTreeMap::<_, bool>::new();
    for certificate in certificates {
        if let CertificateHolder::Member(name) = &certificate.holder {
            *members.entry(name).or_default() |= certificate.is_renewal_due(now);
        }
    }
    members
}

/// How long before expiry a renewal is proposed.
const RENEWAL_PERIOD: Duration = Duration::from_hours(30 * 24);

/// How long before expiry to warn. Automatic renewal happens earlier, and this leaves time for a manual one.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_hours(14 * 24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_per_member() {
        let day = |number: u64| Time(0).after(Duration::from_hours(number * 24));
        let served = |member: &str, from, until| CertificateValidity {
            owner: String::new(),
            from: day(from),
            until: day(until),
            holder: CertificateHolder::Member(member.into()),
        };
        let all = [
            served("m1", 0, 365),
            served("m1", 300, 665),
            served("m2", 2, 367),
            served("m3", 335, 337), // short-lived, and only half used
            CertificateValidity { holder: CertificateHolder::Quorate, ..served("", 0, 1) },
        ];
        let due = renewal_due_by_member(&all, day(336));
        let due: Vec<_> = due.iter().map(|(name, is_due)| (name.as_str(), *is_due)).collect();
        assert_eq!(due, [("m1", true), ("m2", false), ("m3", false)]);
    }
}

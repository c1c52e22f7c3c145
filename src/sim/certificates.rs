//! Simulated certificates: kubeadm's on each member's host, and quorate's own client certificate.

use std::{collections::BTreeMap, time::Duration};

use super::{FakeTarget, SimulatedCertificateState};
use quorate_domain::{
    base::{id::MemberName, time::Time},
    etcd::{
        health::certificate::{CertificateHolder, CertificateValidity},
        probe::{
            evidence::EtcdEvidence,
            reading::{Reading, UnknownReadingCause},
        },
    },
};

const DAY: Duration = Duration::from_hours(24);
const REJECTION: &str = "a certificate has expired (simulated)";

/// The state of all certificates. By default there are none, as in a cluster without TLS.
#[derive(Clone, Debug, Default)]
pub(super) struct SimCertificates {
    pub(super) members: BTreeMap<MemberName, SimulatedCertificateState>,
    pub(super) is_own_expired: bool,
}

/// When a certificate in this state expires.
pub(super) fn expiry(state: SimulatedCertificateState, now: Time) -> Time {
    match state {
        SimulatedCertificateState::Valid => now.after(DAY * 365),
        SimulatedCertificateState::Expiring => now.after(DAY * 10),
        SimulatedCertificateState::Expired => now.before(DAY),
    }
}

impl SimCertificates {
    /// Adds the certificates to a probe's result, and removes the readings that an expired one prevents.
    pub(super) fn apply_to(&self, mut evidence: EtcdEvidence) -> EtcdEvidence {
        let (at, expired) = (evidence.at, SimulatedCertificateState::Expired);
        let validity = |whose: String, holder, state| {
            let until = expiry(state, at);
            CertificateValidity { owner: whose, from: until.before(DAY * 365), until, holder }
        };
        for (name, state) in &self.members {
            let holder = CertificateHolder::Member(name.clone());
            evidence.certificates.push(validity(format!("the ports of {name}"), holder, *state));
        }
        if self.is_own_expired {
            let own = validity("quorate".into(), CertificateHolder::Quorate, expired);
            evidence.certificates.push(own);
        }
        let rejects =
            |name: &MemberName| self.is_own_expired || self.members.get(name) == Some(&expired);
        let rejecting: Vec<MemberName> =
            evidence.members.keys().filter(|name| rejects(name)).cloned().collect();
        for name in &rejecting {
            if let Some(member) = evidence.members.get_mut(name) {
                member.client = Reading::unknown(UnknownReadingCause::Tls, REJECTION, at, 1);
            }
        }
        if !rejecting.is_empty() && rejecting.len() == evidence.members.len() {
            (evidence.quorum_read, evidence.was_read_rejected) = (None, true);
            evidence.read_error = Some(REJECTION.into());
        }
        evidence
    }
}

impl FakeTarget {
    /// Gives every member kubeadm's certificates in this state. `sync_inventory_hosts` then makes them static pods.
    #[must_use]
    pub fn with_kubeadm_certificates(self, state: SimulatedCertificateState) -> Self {
        self.with_model_change(|world| {
            let all = world.order.iter().map(|name| (name.clone(), state));
            world.certificates.members = all.collect();
        })
    }
}

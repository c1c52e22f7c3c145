//! Tracks the renewals of node leases.
//!
//! A lease's timestamp comes from its node's clock, which may be wrong, so it is only compared with its previous value.
//! A node is alive if its lease changed between probes. It is unresponsive if continuous probes saw no change for
//! longer than the lease duration.

use std::{collections::BTreeMap, time::Duration};

use super::evidence::Lease;
use crate::base::{id::NodeName, time::Time};

/// A longer gap between probes discards the lease history. During an incident, probes start at least every 15 s and may
/// take a while.
const PROBE_GAP_MAX: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
struct LeaseRenewals {
    /// The lease's last renewal value, which is only compared for equality.
    renewed: i64,
    /// When the current value of `renewed` was first seen.
    since: Time,
    /// The earliest time at which the last renewal can have happened. `None` if no renewal was observed.
    renewed_after: Option<Time>,
    /// The value of `renewed_after` for the previous renewal.
    previous_renewed_after: Option<Time>,
    /// The lease duration.
    duration: Duration,
}

/// The observed renewal history of a cluster's node leases.
#[derive(Clone, Debug, Default)]
pub struct Heartbeats {
    /// The renewals of each node's lease.
    renewals: BTreeMap<NodeName, LeaseRenewals>,
    /// When the last complete list of leases was requested.
    listed_at: Time,
}

/// The state of a node's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLeaseState {
    /// The lease was renewed recently.
    Renewed,
    /// The lease has not been renewed for this long.
    Stale(Duration),
    /// The lease does not exist, or has not been observed for long enough.
    Unobserved,
}

impl Heartbeats {
    /// Records a complete list of leases that was requested at `began` and received at `now`.
    pub fn record_leases(&mut self, leases: &[Lease], began: Time, now: Time) {
        self.clear_if_stale(began);
        let before = std::mem::take(&mut self.renewals);
        let heartbeats = leases.iter().map(|lease| {
            let Lease { renewal_digest: renewed, duration, .. } = *lease;
            let renewal = match before.get(&lease.node) {
                Some(before) if before.renewed == renewed => LeaseRenewals { duration, ..*before },
                before => LeaseRenewals {
                    renewed,
                    since: now,
                    renewed_after: before.map(|_| self.listed_at),
                    previous_renewed_after: before.and_then(|before| before.renewed_after),
                    duration,
                },
            };
            (lease.node.clone(), renewal)
        });
        self.renewals = heartbeats.collect();
        self.listed_at = began;
    }

    /// Discards the history if the last list is older than `PROBE_GAP_MAX`.
    pub fn clear_if_stale(&mut self, now: Time) {
        if now.since(self.listed_at) > PROBE_GAP_MAX {
            self.clear_history();
        }
    }

    /// Discards the history. Call this when kubelets may have been unable to renew, as in an API server outage, because
    /// a renewal missed then says nothing about the node.
    pub fn clear_history(&mut self) {
        self.renewals.clear();
    }

    /// The state of this node's lease.
    pub fn lease_state(&self, node: &NodeName) -> NodeLeaseState {
        let Some(renewal) = self.renewals.get(node) else { return NodeLeaseState::Unobserved };
        // Like the node controller, wait a quarter longer than the lease duration.
        let (unrenewed_for, limit) =
            (self.listed_at.since(renewal.since), renewal.duration * 5 / 4);
        match renewal.renewed_after {
            _ if unrenewed_for > limit => NodeLeaseState::Stale(unrenewed_for),
            Some(_) => NodeLeaseState::Renewed,
            None => NodeLeaseState::Unobserved,
        }
    }

    /// A time after which the node's lease is known to have been renewed at least twice. `None` until two renewals have
    /// been observed.
    pub fn renewed_twice_since(&self, node: &NodeName) -> Option<Time> {
        self.renewals.get(node)?.previous_renewed_after
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the lease's state after a series of probes, each given as `(seconds, renewed)`.
    #[track_caller]
    fn check_lease_state(looks: &[(u64, i64)], expected: NodeLeaseState) {
        let mut heartbeats = Heartbeats::default();
        for (at, renewed) in looks {
            let at = Time(1_800_000_000_000).after(Duration::from_secs(*at));
            let duration = Duration::from_secs(40);
            heartbeats.record_leases(
                &[Lease { node: "n1".into(), renewal_digest: *renewed, duration }],
                at,
                at,
            );
        }
        assert_eq!(heartbeats.lease_state(&"n1".into()), expected, "{looks:?}");
    }

    /// Covers requirement E9 (tests/README.md).
    #[test]
    fn lease_state_follows_observed_renewals() {
        let still = |seconds| NodeLeaseState::Stale(Duration::from_secs(seconds));
        check_lease_state(&[], NodeLeaseState::Unobserved);
        check_lease_state(&[(0, 5)], NodeLeaseState::Unobserved);
        check_lease_state(&[(0, 5), (10, 6)], NodeLeaseState::Renewed);
        check_lease_state(&[(0, 5), (10, 6), (40, 6), (60, 6)], NodeLeaseState::Renewed);
        check_lease_state(&[(0, 5), (10, 6), (40, 6), (61, 6)], still(51));
        check_lease_state(&[(0, 5), (30, 5), (50, 5)], NodeLeaseState::Unobserved);
        check_lease_state(&[(0, 5), (30, 5), (51, 5)], still(51));
        check_lease_state(&[(0, 5), (30, 5), (51, 4)], NodeLeaseState::Renewed);
        // The gap between probes exceeds `PROBE_GAP_MAX`.
        check_lease_state(&[(0, 5), (10, 6), (70, 6)], NodeLeaseState::Unobserved);
    }

    /// A renewal is only known to have happened after the last probe that did not see it. `renewed_twice_since` must
    /// therefore return the time of the probe before the second-to-last renewal, and `None` until there are two.
    /// Covers requirements C14, C(f) (tests/README.md).
    #[test]
    fn two_renewals_date_from_preceding_probe() {
        let mut heartbeats = Heartbeats::default();
        let mut hear = |at: i64, renewed| {
            let lease = Lease {
                node: "n1".into(),
                renewal_digest: renewed,
                duration: Duration::from_secs(40),
            };
            heartbeats.record_leases(&[lease], Time(at), Time(at + 1));
            heartbeats.renewed_twice_since(&"n1".into()).map(|at| at.0)
        };
        assert_eq!([hear(1_000, 5), hear(2_000, 6), hear(3_000, 6)], [None; 3]);
        assert_eq!([hear(4_000, 7), hear(5_000, 7)], [Some(1_000); 2]);
        assert_eq!(hear(6_000, 8), Some(3_000));
    }

    #[test]
    fn forget_clears_stale_lease_history() {
        let mut heartbeats = Heartbeats::default();
        let lease =
            Lease { node: "n1".into(), renewal_digest: 1, duration: Duration::from_secs(4) };
        heartbeats.record_leases(std::slice::from_ref(&lease), Time(0), Time(0));
        heartbeats.record_leases(std::slice::from_ref(&lease), Time(9_000), Time(9_000));
        assert_eq!(
            heartbeats.lease_state(&"n1".into()),
            NodeLeaseState::Stale(Duration::from_secs(9))
        );
        heartbeats.clear_history();
        heartbeats.record_leases(&[lease], Time(10_000), Time(10_000));
        assert_eq!(heartbeats.lease_state(&"n1".into()), NodeLeaseState::Unobserved);
    }
}

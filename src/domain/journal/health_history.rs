//! The periods in which a cluster's components were unhealthy, derived from the health record.
//!
//! No decision depends on them. They are kept in the state so that showing them needs no scan of the journal.

use serde::{Deserialize, Serialize};

use super::health::{ClusterComponent, UnhealthyState};
use crate::base::time::Time;

/// The most periods that are kept for nodes, and separately for etcd and the API servers. A failure of many nodes
/// therefore cannot displace an etcd outage.
const PERIODS_MAX: usize = 100;

/// A period in which a component had the same unhealthy verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnhealthyPeriod {
    /// The component.
    #[serde(rename = "part")]
    pub component: ClusterComponent,
    /// The name of the verdict, such as `degraded`.
    pub verdict: String,
    /// When the verdict was recorded.
    pub from: Time,
    /// When the component recovered or got another verdict.
    pub until: Time,
}

impl UnhealthyPeriod {
    /// The period of a component's current verdict, up to `until`.
    pub fn new(part: &ClusterComponent, state: &UnhealthyState, until: Time) -> Self {
        let from = state.verdict_changed_at.unwrap_or(state.since);
        Self { component: part.clone(), verdict: state.current.verdict.clone(), from, until }
    }

    fn is_of_node(&self) -> bool {
        matches!(self.component, ClusterComponent::Node(_))
    }
}

/// A cluster's latest unhealthy periods that have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthHistory {
    /// The periods, in the order in which they ended.
    pub periods: Vec<UnhealthyPeriod>,
    /// Periods that ended at or before this time may be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_until: Option<Time>,
}

impl HealthHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.periods.is_empty() && self.incomplete_until.is_none()
    }

    /// Adds a period, and drops the oldest of its kind if there are too many.
    pub(super) fn push(&mut self, period: UnhealthyPeriod) {
        let is_of_node = period.is_of_node();
        let is_same_kind = |other: &UnhealthyPeriod| other.is_of_node() == is_of_node;
        if self.periods.iter().filter(|other| is_same_kind(other)).count() >= PERIODS_MAX
            && let Some(oldest) = self.periods.iter().position(is_same_kind)
        {
            let dropped = self.periods.remove(oldest);
            self.incomplete_until = self.incomplete_until.max(Some(dropped.until));
        }
        self.periods.push(period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::{
        cluster::ClusterState,
        health::{ComponentHealthChange, HealthChanged, UnhealthyVerdict},
        record::Record,
    };

    fn record(state: &mut ClusterState, part: ClusterComponent, verdict: Option<&str>, at: i64) {
        let unhealthy =
            verdict.map(|name| UnhealthyVerdict { verdict: name.into(), why: String::new() });
        let changes = vec![ComponentHealthChange { component: part, unhealthy }];
        state.apply(&Record::HealthChanged(HealthChanged { changes }), Time(at)).unwrap();
    }

    #[test]
    fn each_verdict_has_its_period() {
        let mut state = ClusterState::default();
        for (verdict, at) in
            [(Some("degraded"), 1), (Some("lost"), 3), (None, 7), (Some("lost"), 9)]
        {
            record(&mut state, ClusterComponent::Etcd, verdict, at);
        }
        let periods = state.health_history.periods.iter();
        let found: Vec<_> =
            periods.map(|it| (it.verdict.as_str(), it.from.0, it.until.0)).collect();
        assert_eq!(found, [("degraded", 1, 3), ("lost", 3, 7)]);
        assert_eq!(state.health_history.incomplete_until, None);
    }

    #[test]
    fn node_failures_do_not_displace_etcd() {
        let mut state = ClusterState::default();
        record(&mut state, ClusterComponent::Etcd, Some("lost"), 0);
        record(&mut state, ClusterComponent::Etcd, None, 1);
        for at in (10..).step_by(2).take(PERIODS_MAX + 1) {
            record(&mut state, ClusterComponent::Node("n1".into()), Some("not_ready"), at);
            record(&mut state, ClusterComponent::Node("n1".into()), None, at + 1);
        }
        let history = &state.health_history;
        assert_eq!(history.periods.len(), PERIODS_MAX + 1);
        assert_eq!(history.periods[0].component, ClusterComponent::Etcd);
        assert_eq!((history.incomplete_until, history.periods[1].from), (Some(Time(11)), Time(12)));
    }
}

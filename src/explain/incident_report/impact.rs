//! The periods in which an incident's subject was down or unhealthy.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::sources::{main_failure, observations};
use quorate_domain::{
    base::time::Time,
    incident::{Incident, observation::SubjectCondition},
    journal::record::Record,
};

/// When an incident's subject was down or unhealthy, according to probes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ImpactView {
    /// The first failed probe. Null if none was recorded.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub first_failed_at: Option<Time>,
    /// The last successful quorum read before etcd went down.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_quorum_at: Option<Time>,
    /// The total length of the `down` periods. Null if no failed probe was recorded.
    pub outage_seconds: Option<f64>,
    /// The periods, oldest first.
    pub periods: Vec<ImpactPeriodView>,
}

/// A period in which an incident's subject had one verdict and was not healthy.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ImpactPeriodView {
    /// `down` if etcd accepted no writes or the Kubernetes API was down, and otherwise `unhealthy`.
    pub condition: String,
    /// The first probe with this verdict.
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    /// The first probe with another verdict. Null if there was none while the incident was open.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// Its length. Without `until`, it is measured to the incident's end, or to the present.
    pub seconds: f64,
    /// What was wrong.
    pub text: String,
}

impl ImpactPeriodView {
    pub(super) fn is_outage(&self) -> bool {
        self.condition == SubjectCondition::Down.label()
    }
}

impl ImpactView {
    pub(super) fn new(incident: &Incident, records: &[(Time, Record)], now: Time) -> Self {
        let observations: Vec<_> = observations(records).collect();
        let failure = main_failure(records);
        let end = incident.closed.map_or(now, |(_, at)| at);
        let mut periods = Vec::new();
        for (index, one) in observations.iter().enumerate() {
            let until = observations.get(index + 1).map(|next| next.since);
            if one.condition != SubjectCondition::Healthy {
                periods.push(ImpactPeriodView {
                    condition: one.condition.label().into(),
                    from: one.since,
                    until,
                    seconds: until.unwrap_or(end).since(one.since).as_secs_f64(),
                    text: one.describe_after(failure),
                });
            }
        }
        let outages = periods.iter().filter(|period| period.is_outage());
        // `sum` would give -0.0 without an outage.
        let outage = outages.fold(0.0, |total, period| total + period.seconds);
        let first_down = observations.iter().find(|one| one.condition == SubjectCondition::Down);
        Self {
            first_failed_at: observations
                .first()
                .map(|one| one.unhealthy_since.unwrap_or(one.since)),
            last_quorum_at: first_down.and_then(|one| one.last_quorum_at),
            outage_seconds: (!periods.is_empty()).then_some(outage),
            periods,
        }
    }

    /// The outages or, if there were none, the other periods.
    pub(super) fn worst_periods(&self) -> Vec<&ImpactPeriodView> {
        let had_outage = self.periods.iter().any(ImpactPeriodView::is_outage);
        self.periods.iter().filter(|period| period.is_outage() == had_outage).collect()
    }
}

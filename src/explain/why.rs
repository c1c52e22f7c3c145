//! The types of `why`, which explains the chain of events behind an alert, incident, run or loss.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    AlertView, ClusterView, IncidentView, LossBounds, LossView, NextStepView, NodeView, OutageView,
    OutputAccess, RunView,
};
use quorate_domain::{
    alert::Alert,
    base::{
        id::{IncidentId, LossId, PlaybookName, ResponseName, RunId},
        time::Time,
    },
    cell::Cell,
    incident::Incident,
};
use quorate_engine::state::EngineState;

/// An explanation, from the alerts to the outcome.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct WhyView {
    /// The requested id.
    pub id: String,
    /// The current condition of the cluster or node, in one sentence. Empty if no cluster is involved.
    pub problem: String,
    /// What quorate is doing or has done about it.
    pub summary: String,
    /// The alerts.
    pub alerts: Vec<AlertView>,
    /// How many there are, where not all are shown.
    pub alerts_total: usize,
    /// The matchers that selected the alerts.
    pub matched: Vec<MatcherHitView>,
    /// The response of the incident.
    pub response: Option<ResponseView>,
    /// The incident.
    pub incident: Option<IncidentView>,
    /// The progress of the grace period.
    pub window: Option<GracePeriodView>,
    /// The latest state of the cluster.
    pub evidence: Option<ClusterView>,
    /// The member whose data would be kept.
    pub survivor: Option<String>,
    /// The expected data loss.
    pub expected_loss: Option<LossBounds>,
    /// The runs, oldest first.
    pub runs: Vec<RunView>,
    /// The loss records.
    pub losses: Vec<LossView>,
    /// Suggested next steps.
    pub next: Vec<String>,
    /// The same steps, each with its command as a separate field.
    pub steps: Vec<NextStepView>,
}

/// A matcher that selected alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Match)]
pub struct MatcherHitView {
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// Its signal.
    pub signal: String,
    /// The matcher.
    pub matcher: String,
}

/// A summary of a response.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ResponseView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: ResponseName,
    /// Its description.
    pub description: String,
    /// The condition that opens an incident.
    pub when: String,
    /// The condition that must hold in every sample.
    pub confirm: String,
    /// The playbooks to try, in order.
    #[schema(value_type = Vec<String>)]
    pub ladder: Vec<PlaybookName>,
    /// Whether the response is about a `host` or `custom` subject, so that cluster probes are not its evidence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_alert: bool,
}

impl WhyView {
    /// Whether the incident is for a user-defined alert.
    pub fn is_own_alert(&self) -> bool {
        self.response.as_ref().is_some_and(|response| response.own_alert)
    }

    /// The node that the incident or the last run is about.
    pub fn node(&self) -> Option<&NodeView> {
        let of_incident = self.incident.as_ref().map(|incident| &incident.subject);
        let subject = of_incident.or(self.runs.last().map(|run| &run.subject))?;
        self.evidence.as_ref()?.nodes.get(subject.get("node")?.as_str())
    }

    /// The outage that the incident is part of.
    pub fn outage(&self) -> Option<&OutageView> {
        let id = self.incident.as_ref()?.id;
        self.evidence.as_ref()?.outages.iter().find(|outage| outage.includes(id))
    }
}

/// A grace period.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Window)]
pub struct GracePeriodView {
    /// How long the verdict must hold.
    #[serde(rename = "hold")]
    pub r#for: String,
    /// The minimum number of samples.
    pub samples: u32,
    /// The maximum time between samples.
    pub max_gap: String,
    /// Whether it held that long.
    pub complete: bool,
    /// Whether it was confirmed, and when.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub confirmed_at: Option<Time>,
    /// When the period ends if the verdict keeps holding.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub due: Option<Time>,
}

/// The object that `why` is asked to explain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhySubject {
    /// An incident.
    Incident(IncidentId),
    /// A run.
    Run(RunId),
    /// A loss.
    Loss(LossId),
    /// An alert's fingerprint.
    Alert(u64),
}

impl WhySubject {
    /// Its id or fingerprint.
    pub fn id(&self) -> String {
        match self {
            Self::Incident(id) => id.to_string(),
            Self::Run(id) => id.to_string(),
            Self::Loss(id) => id.to_string(),
            Self::Alert(print) => format!("{print:016x}"),
        }
    }

    /// Reads an id or a fingerprint.
    pub fn parse(text: &str) -> Option<Self> {
        let incident = IncidentId::parse(text).map(Self::Incident);
        let run = || RunId::parse(text).map(Self::Run);
        let loss = || LossId::parse(text).map(Self::Loss);
        let is_print = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let print = || is_print.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        incident.or_else(run).or_else(loss).or_else(|| print().map(Self::Alert))
    }
}

impl WhySubject {
    /// Finds the cell, incident and run that the explanation needs in full.
    pub fn resolve(&self, state: &EngineState) -> WhyContext {
        let cell = match self {
            Self::Incident(incident) => state.cell_of_incident(*incident),
            Self::Run(run) => state.cell_of_run(*run),
            Self::Loss(loss) => state.cell_of_loss(*loss),
            Self::Alert(print) => {
                let alerts = state.alerts.by_fingerprint(*print);
                let shown = alerts.first().map(|alert| AlertView::new(state, alert));
                let cluster = shown.and_then(|alert| alert.cluster);
                let cell = cluster.and_then(|cluster| state.cell(cluster.as_str()));
                let incident = cell
                    .as_ref()
                    .zip(alerts.first())
                    .and_then(|(c, a)| newest_incident_for_alert(c, a));
                return WhyContext { cell, incident, run: None, access: OutputAccess::Granted };
            }
        };
        let run = match (self, &cell) {
            (Self::Run(run), _) => Some(*run),
            (Self::Loss(loss), Some(cell)) => cell.state.losses.get(loss).map(|loss| loss.run),
            (Self::Loss(_) | Self::Incident(_) | Self::Alert(_), _) => None,
        };
        let known = cell.as_ref().zip(run).and_then(|(cell, run)| cell.state.runs.get(&run));
        let incident = match self {
            Self::Incident(incident) => Some(*incident),
            Self::Run(_) | Self::Loss(_) | Self::Alert(_) => known.and_then(|run| run.incident),
        };
        WhyContext { cell, incident, run, access: OutputAccess::Granted }
    }
}

/// The newest incident that an alert belongs to. One alert can open several at once, and the confirmed one says most.
fn newest_incident_for_alert(cell: &Cell, alert: &Alert) -> Option<IncidentId> {
    let is_of = |incident: &&Incident| {
        incident.alert == alert.labels || cell.signals.has_alert(&incident.subject, alert.id)
    };
    let mut all = cell.state.incidents.values().rev().filter(is_of);
    let newest = all.next()?;
    let mut alongside = all.take_while(|it| it.closed.is_none_or(|(_, at)| at >= newest.opened_at));
    let confirmed = alongside.find(|it| it.was_confirmed).filter(|_| !newest.was_confirmed);
    Some(confirmed.unwrap_or(newest).id)
}

/// The cell, incident and run behind a `why` request.
#[derive(Clone, Debug)]
pub struct WhyContext {
    /// The cluster's cell, if one was found.
    pub cell: Option<Arc<Cell>>,
    /// The incident to explain.
    pub incident: Option<IncidentId>,
    /// The run to explain.
    pub run: Option<RunId>,
    /// Whether the explanation may include the output of steps.
    pub access: OutputAccess,
}

#[cfg(test)]
mod tests {
    use super::WhySubject;

    #[test]
    fn parses_ids_and_fingerprints() {
        let uuid = "018f6b7e-7c1a-7000-8000-000000000001";
        let parse = |text: &str| WhySubject::parse(text);
        assert!(matches!(parse(&format!("inc_{uuid}")), Some(WhySubject::Incident(_))));
        assert!(matches!(parse(&format!("run_{uuid}")), Some(WhySubject::Run(_))));
        assert!(matches!(parse(&format!("loss_{uuid}")), Some(WhySubject::Loss(_))));
        assert_eq!(parse("cc75720f9ec8dfe8"), Some(WhySubject::Alert(0xcc75_720f_9ec8_dfe8)));
        for text in ["", "cc75720f9ec8dfe", "inc_", "+c75720f9ec8dfe8", "run_../../etc"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}

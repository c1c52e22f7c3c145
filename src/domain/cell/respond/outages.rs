//! Links incidents that have a common cause, so that one outage is shown and notified once.
//!
//! The incidents stay separate, and linking changes no decision.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{IncidentHandler, quarantine::inhibition_by};
use crate::{
    api_server::verdict::ApiServerAssessment,
    base::{
        id::{HostName, IncidentId},
        time::Time,
    },
    cell::{Cell, respond::fault::component_for},
    incident::{Incident, IncidentEvent, QuarantineState},
    rules::response::{RepairComponent, Response},
};

/// The fewest nodes that are shown as a group.
const GROUP_NODES_MIN: usize = 3;
/// The longest time between two incidents of one group.
const GROUP_GAP_MAX: Duration = Duration::from_mins(5);

/// The open incidents of nodes that alerted together in one zone.
#[derive(Clone, Debug)]
pub struct NodeGroup<'c> {
    /// The zone. `None` for nodes without a zone label.
    pub zone: Option<Arc<str>>,
    /// The incidents, oldest first.
    pub incidents: Vec<&'c Incident>,
}

impl Cell {
    /// The open incident that explains this one, if there is one.
    pub fn open_cause_of(&self, incident: &Incident) -> Option<&Incident> {
        self.state.incidents.get(&incident.cause?).filter(|cause| cause.closed.is_none())
    }

    /// The groups of node incidents that opened together in one zone, and that no other incident explains.
    pub fn node_groups(&self) -> Vec<NodeGroup<'_>> {
        let mut by_zone: BTreeMap<_, Vec<&Incident>> = BTreeMap::new();
        for incident in self.state.open_incidents().filter(|one| self.open_cause_of(one).is_none())
        {
            let response = self.response(incident.subject.response.as_str());
            let node = response
                .filter(|one| one.about == RepairComponent::Node)
                .and(incident.subject.node());
            if let Some(state) = node.and_then(|name| self.node(name)) {
                by_zone.entry(state.node.zone.clone()).or_default().push(incident);
            }
        }
        let mut groups = Vec::new();
        for (zone, mut all) in by_zone {
            all.sort_by_key(|one| (one.opened_at, one.id));
            let together =
                all.chunk_by(|one, next| next.opened_at.since(one.opened_at) <= GROUP_GAP_MAX);
            let together = together.filter(|incidents| incidents.len() >= GROUP_NODES_MIN);
            groups.extend(
                together.map(|incidents| NodeGroup {
                    zone: zone.clone(),
                    incidents: incidents.to_vec(),
                }),
            );
        }
        groups
    }

    /// Whether the incident has an unbroken streak of samples that confirm its fault, even if the grace period has not
    /// ended.
    fn has_confirming_streak(&self, incident: &Incident, response: &Response) -> bool {
        self.streaks_of(incident.id).confirming.grace_end(&response.grace).is_some()
    }

    /// The open incidents that can explain others: faults of etcd or the API servers that are present or
    /// inhibit others, as during a quarantine. A lost quorum comes first.
    fn possible_causes(&self) -> Vec<(&Incident, &Response)> {
        let open = self.state.open_incidents();
        let all =
            open.filter_map(|one| Some((one, &**self.response(one.subject.response.as_str())?)));
        let mut causes: Vec<_> = all
            .filter(|(incident, response)| {
                let is_in_quarantine =
                    response.quarantine.is_some() && incident.quarantine != QuarantineState::No;
                let is_inhibiting = !response.inhibits.is_empty()
                    && component_for(response.about).may_be_down(self);
                matches!(response.about, RepairComponent::Etcd | RepairComponent::Api)
                    && (incident.confirmed_at.is_some()
                        || is_in_quarantine
                        || is_inhibiting
                        || self.has_confirming_streak(incident, response))
            })
            .collect();
        causes.sort_by_key(|(one, response)| {
            (!self.repairs_quorum(response), response.about, response.inhibits.is_empty(), one.id)
        });
        causes
    }

    /// Whether `cause` inhibits the incident, shares an alert with it while it is not confirmed, or is about an etcd
    /// member that went down with the incident's host.
    fn explains(
        &self,
        (cause, cause_response): (&Incident, &Response),
        (incident, response): (&Incident, &Response),
        now: Time,
    ) -> bool {
        let shares_alert = || {
            let theirs = self.signals.alerts_of(&cause.subject);
            let own = self.signals.alerts_of(&incident.subject);
            own.iter().any(|alert| theirs.iter().any(|other| other.id == alert.id))
        };
        let is_unconfirmed =
            !incident.was_confirmed && !self.has_confirming_streak(incident, response);
        let is_member_fault =
            cause_response.about == RepairComponent::Etcd && cause.subject.labels.is_empty();
        inhibition_by(self, cause, &response.name, now).is_some()
            || (is_unconfirmed && shares_alert())
            || (is_member_fault && self.is_on_down_members_host(incident, response))
    }

    /// Whether the incident's node, or every API server that is not ready, is on the host of an etcd member that is
    /// down.
    fn is_on_down_members_host(&self, incident: &Incident, response: &Response) -> bool {
        let members =
            self.last_observation().into_iter().flat_map(|probe| probe.judgement.members.values());
        let down: Vec<&HostName> =
            members.filter(|one| one.alive == Some(false)).map(|one| &one.host).collect();
        let is_down = |host: Option<&HostName>| host.is_some_and(|host| down.contains(&host));
        match response.about {
            RepairComponent::Node => {
                is_down(incident.subject.node().and_then(|name| self.node(name)?.host.as_ref()))
            }
            RepairComponent::Api => {
                let servers = self
                    .last_kubernetes_observation()
                    .into_iter()
                    .flat_map(|seen| &seen.servers.servers);
                let is_failed = |one: &&ApiServerAssessment| {
                    one.host.is_some() && one.status.is_ready() != Some(true)
                };
                let mut failed = servers.filter(is_failed).peekable();
                failed.peek().is_some() && failed.all(|one| is_down(one.host.as_ref()))
            }
            RepairComponent::Etcd
            | RepairComponent::Network
            | RepairComponent::Host
            | RepairComponent::Custom => false,
        }
    }

    /// The open incidents whose cause has changed, each with its new cause.
    ///
    /// An incident that is recovering keeps its link, for the record. One whose fault outlasts its cause loses it, so
    /// that it is reported in its own right.
    fn changed_causes(&self, now: Time) -> Vec<(IncidentId, Option<IncidentId>)> {
        // Only an earlier cause can explain a later one, and a symptom explains nothing. So there are no chains.
        let (mut roots, mut explained) = (Vec::new(), BTreeMap::new());
        for candidate @ (incident, _) in self.possible_causes() {
            let root = roots
                .iter()
                .find(|root| self.explains(**root, candidate, now))
                .map(|(root, _)| root.id);
            explained.insert(incident.id, root);
            roots.extend(root.is_none().then_some(candidate));
        }
        let changed = self.state.open_incidents().filter_map(|incident| {
            let response = self.response(incident.subject.response.as_str())?;
            let cause = explained.get(&incident.id).copied().unwrap_or_else(|| {
                roots
                    .iter()
                    .find(|root| self.explains(**root, (incident, response), now))
                    .map(|(root, _)| root.id)
            });
            let is_independent = explained.contains_key(&incident.id)
                || self.has_confirming_streak(incident, response);
            (cause != incident.cause && (cause.is_some() || is_independent))
                .then_some((incident.id, cause))
        });
        changed.collect()
    }
}

impl IncidentHandler<'_> {
    /// Links each open incident to the one that explains it.
    pub(super) fn link_incidents(&mut self) {
        if self.draft.cell.last_observation().is_none() {
            return; // Keep the links until etcd has been probed again.
        }
        for (id, cause) in self.draft.cell.changed_causes(self.draft.now) {
            self.write_incident_event(id, IncidentEvent::IncidentLinked { cause });
        }
    }
}

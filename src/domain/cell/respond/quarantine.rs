//! Lets one response's incident inhibit other responses, and continues that for a while after it recovers. This extra
//! period is called the quarantine.
//!
//! After etcd or the API servers recover, their node status is stale and healthy nodes can look dead. Nodes are
//! therefore left alone until each has reported again or is known to be unresponsive.

use super::IncidentHandler;
use crate::{
    base::{
        id::{IncidentId, ResponseName},
        time::{Time, format_duration},
    },
    cell::{
        Cell,
        respond::{
            fault::component_for,
            variables::{response_bindings, subject_signals},
        },
    },
    incident::{Incident, IncidentEvent, QuarantineState},
    rules::response::{RecoveryQuarantine, RepairComponent, Response},
};

/// Why a response is held back by another one, if it is.
pub(in crate::cell) fn inhibition_reason(
    cell: &Cell,
    name: &ResponseName,
    now: Time,
) -> Option<String> {
    // Return early if no response inhibits this one. Every decision calls this function, and an alert storm can leave
    // many open incidents to scan.
    cell.setup.rules.responses.values().find(|other| other.inhibits.contains(name))?;
    cell.state.open_incidents().find_map(|incident| inhibition_by(cell, incident, name, now))
}

/// Why this open incident holds back the response `name`, if it does.
pub(super) fn inhibition_by(
    cell: &Cell,
    incident: &Incident,
    name: &ResponseName,
    now: Time,
) -> Option<String> {
    let inhibitor = cell
        .response(incident.subject.response.as_str())
        .filter(|inhibitor| inhibitor.inhibits.contains(name))?;
    let component = component_for(inhibitor.about);
    if component.may_be_down(cell) {
        let (verdict, _) = component.verdict(cell, &incident.subject);
        return Some(format!(
            "The response {} takes priority while its verdict is {verdict}.",
            inhibitor.name
        ));
    }
    let inhibited = cell.response(name.as_str())?;
    is_blocked_by_quarantine(cell, incident, (inhibitor, inhibited), now).then(|| {
        format!(
            "Node status may be stale after the outage that {} confirmed. Repairs wait until each node has reported \
             again (`quarantine`).",
            inhibitor.name
        )
    })
}

/// Whether the quarantine after an incident holds a response back.
fn is_blocked_by_quarantine(
    cell: &Cell,
    incident: &Incident,
    (inhibitor, inhibited): (&Response, &Response),
    now: Time,
) -> bool {
    let Some(rule) = quarantine_rule(cell, inhibitor) else { return false };
    match (incident.quarantine, inhibited.about) {
        (QuarantineState::No, _)
        | (_, RepairComponent::Etcd | RepairComponent::Host | RepairComponent::Custom) => false,
        // After a recovery, inhibition normally lasts until the nodes report, which they cannot do while the API
        // servers are down. An API server repair therefore waits only for the minimum duration, `at_least`.
        (QuarantineState::Since(since), RepairComponent::Api) => now.since(since) < rule.at_least,
        (
            QuarantineState::Due | QuarantineState::Since(_),
            RepairComponent::Api | RepairComponent::Node | RepairComponent::Network,
        ) => true,
    }
}

/// The rule for how long a response keeps inhibiting others after its subject recovers. `None` for a cluster without
/// Kubernetes.
fn quarantine_rule<'r>(cell: &Cell, response: &'r Response) -> Option<&'r RecoveryQuarantine> {
    response.quarantine.as_ref().filter(|_| cell.inventory().kubernetes.is_some())
}

impl IncidentHandler<'_> {
    /// Updates an incident's quarantine, the period after an outage in which it still inhibits other responses. Starts
    /// it once the outage has ended, and ends it when its rule allows. Returns whether it is yet to start or in effect.
    ///
    /// The outage can end while the incident is still confirmed, because one of several API servers can be down for
    /// days.
    pub(super) fn update_quarantine(&mut self, id: IncidentId, response: &Response) -> bool {
        let Some(rule) = quarantine_rule(&self.draft.cell, response) else { return false };
        let Some(incident) = self.draft.incident(id) else { return false };
        let may_be_down = component_for(response.about).may_be_down(&self.draft.cell);
        let is_outage_over = !may_be_down && !incident.is_repairing();
        match incident.quarantine {
            QuarantineState::No | QuarantineState::Since(_)
                if may_be_down && incident.confirmed_at.is_some() =>
            {
                self.write_incident_event(id, IncidentEvent::QuarantineDue);
            }
            QuarantineState::No => return false,
            QuarantineState::Due if is_outage_over => {
                self.write_incident_event(id, IncidentEvent::QuarantineBegan);
            }
            QuarantineState::Due => {}
            QuarantineState::Since(since) => {
                if let Some(why) = self.quarantine_end_reason(incident, response, (rule, since)) {
                    self.write_incident_event(id, IncidentEvent::QuarantineEnded { why });
                    return false;
                }
            }
        }
        true
    }

    fn quarantine_end_reason(
        &self,
        incident: &Incident,
        response: &Response,
        (rule, since): (&RecoveryQuarantine, Time),
    ) -> Option<String> {
        let lasted = self.draft.now.since(since);
        if lasted < rule.at_least {
            return None;
        }
        if lasted >= rule.at_most {
            return Some(format!("the limit of {} was reached", format_duration(rule.at_most)));
        }
        let signals =
            subject_signals(&self.draft.cell, &incident.subject, response, self.draft.now);
        let bindings =
            response_bindings(&self.draft.cell, &incident.subject, &signals, self.draft.now);
        let is_over = rule.until.eval_bool(&bindings) == Ok(true);
        is_over.then(|| format!("{} holds", rule.until.source()))
    }
}

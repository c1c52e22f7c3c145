//! Indexes alerts by the subjects that they match, and opens incidents for them.
//!
//! Indexed alerts are evaluated again at every probe. A response's `when` can become true over time, and an alert
//! stored before a crash must open its incident afterwards.

use std::sync::Arc;

use super::IncidentHandler;
use crate::{
    alert::{Alert, labels::Labels},
    base::{
        id::{IncidentId, ResponseName},
        time::Time,
    },
    cell::{
        effect::TelemetryEvent,
        respond::{
            fault::component_for,
            variables::{response_bindings, subject_signals},
        },
    },
    incident::{
        IncidentEvent, IncidentRecord,
        backoff::Subject,
        bounds::{INCIDENTS_MAX, SUBJECTS_MAX, is_subject_to_limits},
    },
    journal::record::Record,
    rules::response::Response,
};

impl IncidentHandler<'_> {
    pub(in crate::cell) fn ingest_alerts(
        &mut self,
        alerts: &[Arc<Alert>],
        forgotten: &[i64],
        arrived: Time,
    ) {
        self.draft.cell.signals.remove(forgotten);
        self.draft.cell.record_alert_origins(alerts);
        let mut touched = Vec::new();
        let rules = self.draft.cell.setup.rules.clone();
        for alert in rules.alerts_matching_by_name(alerts) {
            let subjects = self.index_alert(alert);
            touched.extend(subjects.into_iter().filter(|_| alert.firing));
        }
        touched.sort();
        touched.dedup();
        for subject in touched {
            self.open_incident_if_triggered(&subject, Some(arrived));
        }
    }

    /// Indexes one alert by the subjects that it matches, and returns them. If a response already has `SUBJECTS_MAX`
    /// subjects, first makes room by dropping those whose alerts have resolved.
    fn index_alert(&mut self, alert: &Arc<Alert>) -> Vec<Subject> {
        let (setup, now) = (self.draft.cell.setup.clone(), self.draft.now);
        let (name, responses) = (&setup.cluster.name, &setup.rules.responses);
        let mut indexed = self.draft.cell.signals.index_alert(name, responses, alert, now);
        if !indexed.refused.is_empty() && self.draft.cell.signals.is_prune_due(now) {
            self.drop_resolved_subjects();
            indexed = self.draft.cell.signals.index_alert(name, responses, alert, now);
        }
        for subject in indexed.refused {
            let is_first = self.draft.cell.subjects_limit.record_refusal(&subject.response);
            let alert = alert.labels.clone();
            self.draft.telemetry.push(TelemetryEvent::SubjectRefused { subject, alert, is_first });
        }
        indexed.touched
    }

    /// Drops subjects whose alerts have resolved, and reports each response that is below `SUBJECTS_MAX` subjects
    /// again.
    pub(in crate::cell) fn drop_resolved_subjects(&mut self) {
        let setup = self.draft.cell.setup.clone();
        self.draft.cell.signals.prune(&setup.rules.responses, self.draft.now);
        let full: Vec<ResponseName> =
            self.draft.cell.subjects_limit.responses_at_limit().cloned().collect();
        for response in full {
            let held = self.draft.cell.signals.labelled_subject_count(&response);
            if self.draft.cell.subjects_limit.clear_if_below_limit(&response, held, SUBJECTS_MAX) {
                self.draft.telemetry.push(TelemetryEvent::BelowLimit {
                    response,
                    incidents: false,
                    held,
                });
            }
        }
    }

    /// Opens incidents for firing alerts that never had one, and for alerts whose incident has closed but whose subject
    /// the last probe shows as unhealthy again.
    pub(in crate::cell) fn open_alerted_incidents(&mut self) {
        let has_no_open_incident =
            |subject: &&Subject| self.draft.cell.state.open_incident_for(subject).is_none();
        let subjects: Vec<Subject> =
            self.draft.cell.signals.subjects().filter(has_no_open_incident).cloned().collect();
        for subject in subjects {
            self.open_incident_if_triggered(&subject, None);
        }
        self.open_probe_detected_incidents(|response| response.is_always_probe_triggered);
    }

    /// Opens the incidents that the cluster's `triggers` leave to probes, after a node probe if `after_node_probe` is
    /// true, and otherwise after a full etcd probe. Any etcd fault that affects clients makes the next probe a full
    /// one.
    pub(in crate::cell) fn open_probe_triggered_incidents(&mut self, after_node_probe: bool) {
        if self.draft.cell.setup.cluster.has_probe_trigger() {
            self.open_probe_detected_incidents(|response| {
                response.follows_triggers
                    && response.about.is_repaired_through_kubernetes() == after_node_probe
            });
        }
    }

    /// Opens incidents for the selected responses without an alert, if the last probe confirms them.
    fn open_probe_detected_incidents(&mut self, is_selected: impl Fn(&Response) -> bool) {
        let rules = self.draft.cell.setup.rules.clone();
        let selected = rules.responses.values().filter(|response| is_selected(response));
        for response in selected {
            for subject in
                component_for(response.about).candidate_subjects(&self.draft.cell, response)
            {
                let is_open = self.draft.cell.state.open_incident_for(&subject).is_some();
                if !is_open
                    && !self.is_at_incident_limit(&subject)
                    && self.draft.cell.is_fault_confirmed(response, &subject, None, self.draft.now)
                {
                    self.open_incident(&subject, Labels::new([("", ""); 0]), None);
                    // Monitoring may fail with the cluster, so read its silences while it still answers.
                    self.draft.cell.probes.alert_fetch_due = self.draft.now;
                }
            }
        }
    }

    /// Opens an incident if `when` holds. Alerts that predate the end of the last incident open another only if the
    /// subject is unhealthy again.
    fn open_incident_if_triggered(&mut self, subject: &Subject, arrived: Option<Time>) {
        let Some(response) = self.draft.cell.response(subject.response.as_str()).cloned() else {
            return;
        };
        if self.draft.cell.state.open_incident_for(subject).is_some()
            || self.draft.cell.setup.is_removed_from_inventory
            || !response.is_alert_triggered_in(self.draft.cell.inventory())
        {
            return;
        }
        let firing_since = self.draft.cell.signals.latest_firing_start(subject);
        let last_closed_at = self.draft.cell.state.last_closed_at(subject);
        let predates_last_close = last_closed_at
            .is_some_and(|closed| firing_since.is_none_or(|firing_since| firing_since <= closed));
        let is_unhealthy =
            self.draft.cell.is_response_subject_healthy(&response, subject, self.draft.now)
                == Some(false);
        if predates_last_close && !is_unhealthy {
            return;
        }
        let signals = subject_signals(&self.draft.cell, subject, &response, self.draft.now);
        let bindings = response_bindings(&self.draft.cell, subject, &signals, self.draft.now);
        if response.when.eval_bool(&bindings) != Ok(true) {
            return;
        }
        let first = signals.iter().find(|signal| signal.firing > 0);
        let alert = first.map(|signal| signal.labels.iter()).into_iter().flatten();
        self.open_incident(subject, Labels::new(alert), arrived);
    }

    fn open_incident(&mut self, subject: &Subject, alert: Labels, arrived: Option<Time>) {
        if self.draft.cell.setup.is_removed_from_inventory {
            return;
        }
        if self.is_at_incident_limit(subject) {
            // Counted once for each alert delivery, not for each probe.
            if arrived.is_some() {
                self.refuse_incident(subject);
            }
            return;
        }
        let incident = IncidentId(self.draft.cell.ids.next_id(self.draft.now));
        let event = IncidentEvent::IncidentOpened { subject: subject.clone(), alert };
        self.draft.apply_record(Record::Incident(IncidentRecord { incident, event }));
        self.draft.observer().schedule_full_probe();
        self.decide(incident, arrived);
    }

    /// Whether the response has too many open incidents for one more.
    fn is_at_incident_limit(&mut self, subject: &Subject) -> bool {
        if !is_subject_to_limits(subject) {
            return false;
        }
        let response = &subject.response;
        let open = self.draft.cell.state.open_labelled_incident_count(response);
        if open < INCIDENTS_MAX
            && self.draft.cell.incidents_limit.clear_if_below_limit(response, open, INCIDENTS_MAX)
        {
            let response = response.clone();
            self.draft.telemetry.push(TelemetryEvent::BelowLimit {
                response,
                incidents: true,
                held: open,
            });
        }
        open >= INCIDENTS_MAX
    }

    fn refuse_incident(&mut self, subject: &Subject) {
        let is_first = self.draft.cell.incidents_limit.record_refusal(&subject.response);
        self.draft
            .telemetry
            .push(TelemetryEvent::IncidentRefused { subject: subject.clone(), is_first });
    }
}

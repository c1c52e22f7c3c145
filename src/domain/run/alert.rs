//! The alert that a run's expressions read as `alert`.

use serde::{Deserialize, Serialize};

use crate::{
    alert::labels::Labels,
    incident::correlation::Signal,
    rules::{bindings::alert_value, expr::Value},
};

/// The alert that started a run. It is stored with the plan, so it stays readable after the alert has resolved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunAlert {
    labels: Labels,
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    annotations: Labels,
}

impl RunAlert {
    /// The oldest firing alert of an incident. If none fires any more, it is the one with the labels `opened_by`.
    /// `None` if a probe opened the incident and no alert fires.
    pub(crate) fn of_incident(signals: &[Signal], opened_by: &Labels) -> Option<Self> {
        let firing = signals.iter().filter(|signal| signal.firing > 0);
        let oldest = firing.min_by_key(|signal| signal.since);
        let labels = oldest.map_or_else(|| opened_by.clone(), |signal| Labels::new(&signal.labels));
        let annotations = oldest.and_then(|signal| signal.annotations.clone()).unwrap_or_default();
        (!labels.is_empty()).then_some(Self { labels, annotations })
    }

    /// The labels that identify the alert.
    pub(crate) fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The value of the variable `alert`.
    pub(crate) fn value(&self) -> Value {
        alert_value(&self.labels, &self.annotations)
    }
}

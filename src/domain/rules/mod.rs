//! The rules: responses, playbooks and scenarios, validated individually and against each other.
//!
//! [`load`] returns everything that could be read *and* every problem. If any problem is an error, the caller must not
//! replace working rules with the result.

pub mod action;
pub mod bindings;
pub mod codes;
mod definitions;
pub mod diagnostic;
pub mod document;
pub mod entry;
pub mod expr;
pub mod form;
pub mod glossary;
pub mod hook;
pub mod keys;
mod loader;
pub mod output;
pub mod overrides;
pub mod playbook;
pub mod response;
pub mod scenario;
pub mod secrets;
#[cfg(test)]
mod tests;
pub mod unread;
pub mod vocabulary;
pub mod yaml;

use std::{collections::BTreeMap, sync::Arc};

pub use self::loader::load;
use self::{
    diagnostic::{Diagnostic, Severity},
    playbook::model::Playbook,
    response::Response,
    scenario::Scenario,
};
use super::{
    alert::Alert,
    base::id::{PlaybookName, ResponseName},
};

/// A loaded set of rules.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Responses by name.
    pub responses: BTreeMap<ResponseName, Arc<Response>>,
    /// Playbooks by name.
    pub playbooks: BTreeMap<PlaybookName, Arc<Playbook>>,
    /// Scenarios in file order. Only `quorate test` runs them.
    pub scenarios: Vec<Arc<Scenario>>,
    /// The result of overrides; see [`Rules::for_cluster`].
    pub overridden: overrides::AppliedOverrides,
}

impl Rules {
    /// Whether a signal of some response matches an alert with these labels.
    pub fn matches(&self, labels: &crate::alert::labels::Labels) -> bool {
        self.responses.values().any(|response| response.matching_signals(labels).next().is_some())
    }

    /// Whether any response has a signal (a named set of alert matchers) that can match an alert with this name.
    pub fn may_match_alert_name(&self, alertname: &str) -> bool {
        self.responses.values().any(|response| response.listens_to(alertname))
    }

    /// The alerts whose name some response can match. The result for the previous alert's name is reused, because the
    /// alerts of one webhook request usually share a name.
    pub fn alerts_matching_by_name<'a>(
        &self,
        alerts: &'a [Arc<Alert>],
    ) -> impl Iterator<Item = &'a Arc<Alert>> {
        let mut last: Option<(&str, bool)> = None;
        alerts.iter().filter(move |alert| {
            let name = alert.labels.get("alertname");
            last.take_if(|(last, _)| *last != name);
            let (_, may_match) =
                last.get_or_insert_with(|| (name, self.may_match_alert_name(name)));
            *may_match
        })
    }

    /// The rules that apply to a cluster. They include its overrides, and omit etcd responses if it has no etcd.
    pub fn applicable_to(self: &Arc<Self>, cluster: &crate::inventory::Cluster) -> Arc<Self> {
        let rules = self.for_cluster(&cluster.name);
        if cluster.has_etcd() {
            return rules;
        }
        let mut responses = rules.responses.clone();
        responses.retain(|_, one| one.about != response::RepairComponent::Etcd);
        let (playbooks, overridden) = (rules.playbooks.clone(), rules.overridden.clone());
        Arc::new(Self { responses, playbooks, scenarios: Vec::new(), overridden })
    }

    /// Each response with the playbooks of its ladder.
    pub fn ladders(&self) -> Vec<(ResponseName, Vec<PlaybookName>)> {
        let playbooks =
            |one: &Response| one.ladder.iter().map(|rung| rung.playbook.clone()).collect();
        self.responses.values().map(|one| (one.name.clone(), playbooks(one))).collect()
    }
}

/// Whether any diagnostic is an error, which makes the rules unusable.
pub fn has_errors(diagnostics: &[Diagnostic]) -> bool {
    diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Error)
}

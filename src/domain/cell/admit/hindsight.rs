//! Builds the [`Basis`] of a decision, and evaluates a response against a stored one.

use std::{collections::BTreeMap, time::Duration};

use super::{
    decision::{Facts, GraceFacts, decide},
    guard_report::neutral_facts,
};
use crate::{
    alert::labels::Labels,
    base::time::Time,
    incident::{
        Incident,
        backoff::Ledger,
        basis::{Basis, ResponseDecision},
        grace::StreakProgress,
        reason::{DecisionAction, Reason},
    },
    rules::{
        bindings::derived,
        expr::{HostLookup, Value, Variables},
        response::Response,
    },
};

/// The most nodes or hosts that are stored with one decision, about 2 KiB. In a larger cluster, only the subject's node
/// and host are stored. Otherwise a thousand incidents would each store the whole cluster.
const STORED_NODES_MAX: usize = 16;

/// Stored expression variables, with the time at which to evaluate them.
struct StoredBindings<'b> {
    values: &'b BTreeMap<String, Value>,
    now: Time,
}

impl Variables for StoredBindings<'_> {
    fn root(&self, name: &str) -> Option<Value> {
        self.values.get(name).cloned()
    }

    fn host_of(&self, kind: HostLookup, name: &str) -> Option<Value> {
        let all = match kind {
            HostLookup::Member => self.values.get("etcd")?.get("members")?,
            HostLookup::Node => self.values.get("nodes")?,
        };
        all.get(name)?.get("host").cloned()
    }

    fn now(&self) -> i64 {
        self.now.0
    }
}

impl Basis {
    /// Whether the inputs of a decision with this reason are stored, so that an edited response can be evaluated
    /// against them. They are not stored for reasons that no edit could change, such as a pause. Nor are they for
    /// `grace`, because the decision that follows the grace period is stored instead.
    pub fn is_stored_for(reason: Option<Reason>) -> bool {
        use Reason::{Forming, Grace, Inhibited, Isolated, Maintenance, Paused, Silenced};
        !matches!(
            reason,
            Some(Forming | Isolated | Paused | Maintenance | Silenced | Inhibited | Grace)
        )
    }

    /// Captures a decision's inputs, and evaluates `response` on them to record its original result.
    pub fn new(
        mut values: BTreeMap<String, Value>,
        held: StreakProgress,
        response: &Response,
        (incident, ledger): (&Incident, &Ledger),
        now: Time,
    ) -> Self {
        let is_partial = trim_to_node(&mut values, incident.subject.node());
        let basis = Self {
            values,
            is_partial,
            confirm_streak: held,
            decision: ResponseDecision::default(),
        };
        Self { decision: basis.evaluate_response(response, (incident, ledger), now), ..basis }
    }

    /// A copy in which the stored alerts are matched again, against the signals of `response`, which may have been
    /// edited. Only the labels of each signal's earliest alert were stored, so they stand for all its alerts.
    #[must_use]
    pub fn with_reassigned_alerts(&self, response: &Response) -> Self {
        let Some(stored) = self.values.get("signals").and_then(Value::as_map) else {
            return self.clone();
        };
        let matches_signal = |name: &str, signal: &Value| {
            let pairs =
                signal.get("labels").and_then(Value::as_map).filter(|all| !all.is_empty())?;
            let pairs = pairs.iter().filter_map(|(name, value)| Some((&**name, value.as_str()?)));
            let labels = Labels::new(pairs);
            Some(response.matching_signals(&labels).any(|matched| matched == name))
        };
        let mut reassigned = stored.clone();
        for name in response.signals.keys().map(String::as_str) {
            let still_matches = stored.get(name).and_then(|signal| matches_signal(name, signal));
            let newly_matching =
                stored.values().find(|signal| matches_signal(name, signal) == Some(true));
            let signal = match (still_matches, newly_matching) {
                (Some(true), _) | (None, None) => continue,
                (Some(false) | None, Some(newly_matching)) => newly_matching.clone(),
                (Some(false), None) => {
                    let labels = Value::map([] as [(&str, Value); 0]);
                    Value::map([
                        ("firing", Value::Int(0)),
                        ("resolved", Value::Int(0)),
                        ("annotations", labels.clone()),
                        ("labels", labels),
                    ])
                }
            };
            reassigned.insert(name.into(), signal);
        }
        let mut basis = self.clone();
        basis.values.insert("signals".into(), Value::map(reassigned));
        basis
    }

    /// Evaluates a response, given the incident and its ledger as they were before the decision at `now`.
    pub fn evaluate_response(
        &self,
        response: &Response,
        (incident, ledger): (&Incident, &Ledger),
        now: Time,
    ) -> ResponseDecision {
        let values = derived::with_derived_fields(&self.values);
        let stored = StoredBindings { values: &values, now };
        let holds = response.evaluate_confirm(&stored).ok();
        let rung = response
            .first_eligible_rung(next_rung(incident, response)..response.ladder.len(), &stored);
        let complete = holds == Some(true) && self.confirm_streak.satisfies(&response.grace);
        let after = rung.map_or(Duration::ZERO, |(_, rung)| rung.after);
        let (verdict, missing) = (String::new(), None);
        let decision = decide(&Facts {
            grace: GraceFacts {
                complete,
                holds,
                until: now,
                is_new_incident: false,
                verdict,
                missing,
            },
            has_rung: rung.is_some(),
            rung_due_at: incident.confirmed_at.unwrap_or(now).after(after),
            ..neutral_facts(now, ledger, &response.guards)
        });
        ResponseDecision {
            is_triggered: response.when.eval_bool(&stored) == Ok(true),
            was_confirmed: self.confirm_streak.longest >= response.grace.r#for,
            action: decision.action.label().into(),
            reason: decision.reason.map(|reason| reason.label().into()),
            until: match decision.action {
                DecisionAction::Wait(until) => complete.then_some(until),
                DecisionAction::Run
                | DecisionAction::Skip
                | DecisionAction::Ask
                | DecisionAction::Escalate => None,
            },
            playbook: rung.filter(|_| complete).map(|(_, rung)| rung.playbook.clone()),
        }
    }
}

/// The rung after the playbook that ran last, in a ladder that may have been edited since.
fn next_rung(incident: &Incident, response: &Response) -> usize {
    let Some((_, last, _)) = incident.runs.last().filter(|_| incident.next_rung > 0) else {
        return 0;
    };
    let matching_rungs =
        response.ladder.iter().enumerate().filter(|(_, rung)| rung.playbook == *last);
    let following = matching_rungs.map(|(index, _)| index + 1);
    following.min_by_key(|next| next.abs_diff(incident.next_rung)).unwrap_or(0)
}

/// Reduces large node and host maps to this node and its host. Returns whether anything was dropped.
fn trim_to_node(values: &mut BTreeMap<String, Value>, node: Option<&str>) -> bool {
    let host = node.and_then(|node| values.get("nodes")?.get(node)?.get("host").cloned());
    let host = host.as_ref().and_then(Value::as_str);
    let is_many = |all: &Value| all.as_map().is_some_and(|all| all.len() > STORED_NODES_MAX);
    let mut is_partial = false;
    for (name, own) in [("nodes", node), ("hosts", host)] {
        let Some(all) = values.get(name).filter(|all| is_many(all)) else { continue };
        match own.and_then(|own| Some((own, all.get(own)?.clone()))) {
            Some(entry) => values.insert(name.into(), Value::map([entry])),
            None => values.remove(name),
        };
        is_partial = true;
    }
    let cluster = values.get("cluster").filter(|cluster| cluster.get("hosts").is_some_and(is_many));
    if let Some(mut fields) = cluster.and_then(Value::as_map).cloned() {
        fields.remove("hosts");
        values.insert("cluster".into(), Value::map(fields));
        is_partial = true;
    }
    is_partial
}

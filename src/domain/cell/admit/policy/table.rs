//! Lists how each repair of a cluster starts.

use std::{collections::BTreeMap, sync::Arc};

use super::{Decider, ModeDecision, ModeQuery, NodeFacts, Trigger};
use crate::{
    base::{id::PlaybookName, time::Time},
    cell::{
        admit::suitability::{lacks_kubernetes_for, why_unsuitable},
        executor::approval::defragmentation::DefragmentationRisks,
    },
    inventory::{Cluster, Mode},
    node::labels::LabelSelector,
    rules::{
        Rules,
        action::{Catalogue, Role},
        bindings::{Bindings, cluster_value},
        expr::{Expr, Value},
        playbook::{
            model::{DestructionLevel, Playbook},
            params::ParamType,
        },
        response::{Impact, RepairComponent, Response, Rung},
    },
};

/// The name under which the schedule is listed among the responses.
const SCHEDULE: &str = "schedule";

/// How one playbook starts, on some or all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRow {
    /// The playbook.
    pub playbook: PlaybookName,
    /// The responses that start it, and `schedule`.
    pub started_by: Vec<String>,
    /// The nodes that the row is for. Without a selector, it is for those that no earlier row of the playbook has.
    pub nodes: Option<LabelSelector>,
    /// The mode.
    pub mode: Mode,
    /// The setting that decided it.
    pub decided_by: String,
    /// When an unattended run asks nevertheless.
    pub exception: Option<&'static str>,
}

/// The rows of the repairs that can work on a cluster, by playbook.
pub fn policy_rows(cluster: &Arc<Cluster>, rules: &Rules, catalogue: &Catalogue) -> Vec<PolicyRow> {
    let values = BTreeMap::from([("cluster".to_owned(), cluster_value(cluster))]);
    let known = Bindings { values, cluster: cluster.clone(), now: Time(0) };
    let usable = |name: &PlaybookName| {
        rules.playbooks.get(name).filter(|playbook| is_usable(playbook, cluster, catalogue))
    };
    let mut rows: Vec<PolicyRow> = Vec::new();
    let mut add = |starter: &str, response: Option<&Response>, playbook, trigger| {
        let query = ModeQuery { cluster, catalogue, playbook, trigger };
        for mut row in query.rows(response) {
            let is_same = |other: &&mut PolicyRow| {
                (&other.playbook, &other.nodes, other.mode, &other.decided_by)
                    == (&row.playbook, &row.nodes, row.mode, &row.decided_by)
            };
            match rows.iter_mut().find(is_same) {
                Some(same) if same.started_by.iter().any(|name| name == starter) => {}
                Some(same) => same.started_by.push(starter.to_owned()),
                None => {
                    row.started_by.push(starter.to_owned());
                    rows.push(row);
                }
            }
        }
    };
    for response in rules.responses.values().filter(|one| is_relevant(one, cluster)) {
        for rung in response.ladder.iter().filter(|rung| may_apply(rung, &known)) {
            if let Some(playbook) = usable(&rung.playbook) {
                add(response.name.as_str(), Some(response), &**playbook, Trigger::Rung(rung));
            }
        }
    }
    for playbook in cluster.schedule.iter().filter_map(|(name, _)| usable(name)) {
        let mut responses = rules.responses.values().map(AsRef::as_ref);
        let response: Option<&Response> = responses
            .find(|one: &&Response| one.ladder.iter().any(|rung| rung.playbook == playbook.name));
        add(SCHEDULE, response, &**playbook, Trigger::Schedule(response));
    }
    rows.sort_by(|a, b| (&a.playbook, a.nodes.is_none()).cmp(&(&b.playbook, b.nodes.is_none())));
    rows
}

pub(super) fn is_usable(playbook: &Playbook, cluster: &Cluster, catalogue: &Catalogue) -> bool {
    !lacks_kubernetes_for(playbook, cluster)
        && why_unsuitable(playbook, cluster, catalogue).is_none()
}

pub(super) fn takes_node(playbook: &Playbook) -> bool {
    playbook.params.iter().any(|param| param.ty == ParamType::Node)
}

fn is_relevant(response: &Response, cluster: &Cluster) -> bool {
    if response.about == RepairComponent::Etcd {
        return cluster.has_etcd();
    }
    !response.about.is_repaired_through_kubernetes() || cluster.kubernetes.is_some()
}

/// Whether the cluster's entry leaves it possible that the rung applies.
fn may_apply(rung: &Rung, known: &Bindings) -> bool {
    // Everything but the cluster's entry is known only during an incident, so `has()` must not find it absent.
    let is_known_later = |path: &str| !path.starts_with("cluster.");
    let is_ruled_out = |when: &Expr| {
        let mut known = known.clone();
        for one in &rung.definitions {
            let result = one.expr.trace(&known, &is_known_later).value;
            known.values.extend(result.ok().map(|value| (one.name.clone(), value)));
        }
        when.trace(&known, &is_known_later).value == Ok(Value::Bool(false))
    };
    !rung.is_diagnostic && !rung.when.as_ref().is_some_and(is_ruled_out)
}

impl ModeQuery<'_> {
    /// One row for each selector that decides, and one for the other nodes.
    fn rows(&self, response: Option<&Response>) -> Vec<PolicyRow> {
        let is_about_node = takes_node(self.playbook)
            || response.is_some_and(|one| one.about == RepairComponent::Node);
        let entries = self.cluster.policy.iter().enumerate().filter(|_| is_about_node);
        let selected = entries.filter_map(|(index, entry)| {
            let node = NodeFacts::SelectedBy(entry.nodes.as_ref()?);
            let is_first =
                matches!(self.by_policy(node)?.by, Decider::Policy(first, _) if first == index);
            is_first.then_some((entry.nodes.clone(), node))
        });
        let rows = selected.chain([(None, NodeFacts::Unselected)]).map(|(nodes, node)| {
            let ModeDecision { mode, by } = self.adjust_for_run_checks(self.decide(node), response);
            PolicyRow {
                playbook: self.playbook.name.clone(),
                started_by: Vec::new(),
                nodes,
                mode,
                decided_by: by.to_string(),
                exception: self.exception().filter(|_| mode == Mode::Auto),
            }
        });
        rows.collect()
    }

    /// Adds what the run itself will find: that it has nothing to ask about, or a risk that is always there.
    fn adjust_for_run_checks(
        &self,
        decision: ModeDecision,
        response: Option<&Response>,
    ) -> ModeDecision {
        let Self { cluster, playbook, .. } = *self;
        let changes_nothing = playbook.destroys == DestructionLevel::Nothing
            && playbook.summary.approval_sections.is_empty()
            && playbook.action_calls().iter().all(|call| !call.traits.changes.affects_cluster());
        if decision.mode == Mode::Propose && changes_nothing {
            return ModeDecision::new(Mode::Auto, Decider::Engine("it changes nothing"));
        }
        let is_outage =
            response.is_some_and(|one| Impact::of_response(&one.name) == Impact::Outage);
        let voters = Some(cluster.etcd.members.len()).filter(|count| *count > 0);
        let risks = DefragmentationRisks::find(cluster, &decision, is_outage, voters);
        let defragments =
            playbook.destroys == DestructionLevel::Nothing && self.has_role(Role::Defragment);
        match risks.summary().filter(|_| defragments && decision.mode == Mode::Auto) {
            Some(reason) => ModeDecision::new(Mode::Propose, Decider::Engine(reason)),
            None => decision,
        }
    }

    pub(super) fn has_role(&self, role: Role) -> bool {
        let calls = self.playbook.action_calls();
        calls.iter().any(|call| {
            self.catalogue.get(call.action.as_str()).is_some_and(|it| it.role == Some(role))
        })
    }

    fn exception(&self) -> Option<&'static str> {
        let calls = self.playbook.action_calls();
        let disrupts = calls
            .iter()
            .any(|call| self.catalogue.get(call.action.as_str()).is_some_and(|it| it.disrupts));
        Some(match self.playbook.destroys {
            DestructionLevel::Data => "the loss may exceed `loss_budget`",
            DestructionLevel::Member => "the member is not proven lost",
            DestructionLevel::Nothing
                if self.has_role(Role::PowerOff) && takes_node(self.playbook) =>
            {
                "the machine is not identified, or the circuit breaker is open"
            }
            DestructionLevel::Nothing if self.has_role(Role::PowerOff) => {
                "the machine is not identified, or etcd has no quorum"
            }
            DestructionLevel::Nothing if disrupts => "the circuit breaker is open",
            DestructionLevel::Nothing
                if self.has_role(Role::Start) && !self.has_role(Role::Stop) =>
            {
                "a member was stopped cleanly"
            }
            DestructionLevel::Nothing => return None,
        })
    }
}

//! The fault domains behind one small trait: is this subject well, is it in question, does a look
//! confirm that it needs a repair, what cancels a run about it.
//!
//! A response is `about` one of them, and nothing else decides which answers. A new fault domain is a
//! room in `domain` with its evidence and its verdict, and one implementation here.

use std::fmt::Debug;

use super::{
    Cell, NodesObservation,
    guards::nodes,
    own_alerts::OwnAlerts,
    variables::{add_look, response_bindings, signals},
};
use crate::{
    api_server::verdict::{self as api_server, Standing},
    base::{
        id::{MemberName, NodeName},
        time::Time,
    },
    etcd::probe::observation::Observation,
    incident::{backoff::Subject, guard::Guard},
    node::verdict::{self as node, NodeState},
    rules::{
        playbook::model::Destroys,
        response::{About, Guards, Response},
    },
};

/// What a fault domain says of the subjects it judges, by the cell's last look.
pub trait FaultDomain: Debug + Sync {
    /// Whether the subject is well; `None` is unknown.
    fn is_well(&self, cell: &Cell, subject: &Subject) -> Option<bool>;

    /// Whether anything could ever say that the subject is well. Where nothing can, an incident ends
    /// with its alerts.
    fn has_readings(&self, cell: &Cell, subject: &Subject) -> bool;

    /// Whether the cluster was ever seen healthy; `None` where that does not matter here.
    fn ever_healthy(&self, _: &Cell) -> Option<bool> {
        None
    }

    /// What a response about it would be opened for by what was seen, without any alert: the whole
    /// cluster, unless the domain has parts.
    fn ill(&self, cell: &Cell, response: &Response) -> Vec<Subject> {
        vec![cell.subject(response.name.as_str(), Vec::new())]
    }

    /// Whether an open incident here holds others of the cluster back.
    fn is_in_question(&self, cell: &Cell) -> bool;

    /// Whether this look confirms that a repair which destroys something is called for; `None` is
    /// unknown.
    fn confirms(&self, look: Option<&Observation>, destroys: Destroys) -> Option<bool>;

    /// Whether what a run repairs came back by itself, by this look at etcd or the last one.
    fn is_back(&self, cell: &Cell, look: Option<&Observation>, subject: &Subject) -> bool;

    /// What holds a repair of the subject back, whatever a playbook declares; `by_person`: without what a person
    /// weighs who is asked.
    fn guards(
        &self,
        cell: &Cell,
        subject: &Subject,
        limits: &Guards,
        by_person: bool,
    ) -> Vec<Guard>;

    /// What is said of one that came back by itself.
    fn came_back(&self) -> &'static str;

    /// The verdict and why, for people; both empty before the first look.
    fn verdict(&self, cell: &Cell, subject: &Subject) -> (String, String);
}

/// The fault domain that a response is about.
pub fn domain_of(about: About) -> &'static dyn FaultDomain {
    match about {
        About::Etcd => &Etcd,
        About::Node => &Node,
        About::Api => &Api,
        About::Network => &Network,
        About::Host | About::Custom => &OwnAlerts,
    }
}

impl Cell {
    /// Whether a response's subject is well; `None` is unknown. What its response confirms is not: all
    /// voters may follow a leader, and a member of the inventory be no voter.
    pub fn is_well(&self, response: &Response, subject: &Subject, now: Time) -> Option<bool> {
        if response.about.is_own() {
            // Queries run only during an incident, so the incident must last as long as its alerts.
            return Some(!self.has_active_alert(response, subject, now));
        }
        if self.is_confirmed(response, subject, None, now) {
            return Some(false);
        }
        domain_of(response.about).is_well(self, subject)
    }

    /// Whether this look, or else the last one, is what a response answers.
    pub fn is_confirmed(
        &self,
        response: &Response,
        subject: &Subject,
        look: Option<&Observation>,
        now: Time,
    ) -> bool {
        let signals = signals(self, subject, response, now);
        let mut bindings = response_bindings(self, subject, &signals, now);
        if let Some(look) = look {
            add_look(&mut bindings.values, look);
        }
        response.confirms(&bindings) == Ok(true)
    }
}

impl Cell {
    /// Members of the inventory that do not vote in the cluster as it was last read.
    pub fn not_voting(&self) -> Vec<&MemberName> {
        let Some(look) = self.look().filter(|look| look.judgement.voters_current) else {
            return Vec::new();
        };
        let names = self.inventory().etcd.members.iter().map(|member| &member.name);
        names.filter(|name| !look.judgement.voters.contains(name)).collect()
    }

    /// Whether the cluster as it was last read is one that a run built anew.
    fn was_rebuilt(&self) -> bool {
        let read = self.look().and_then(|look| look.evidence.voters.as_ref());
        let id = read.map(|set| set.cluster_id);
        id.is_some() && self.state.runs.values().any(|run| run.built == id)
    }
}

/// A cluster's etcd.
#[derive(Debug)]
struct Etcd;

impl FaultDomain for Etcd {
    fn is_well(&self, cell: &Cell, subject: &Subject) -> Option<bool> {
        // one voter that leads itself is all there is, or all that a rebuild or a join that failed has left
        let is_of_node = subject.labels.iter().any(|(name, _)| name == "node");
        let is_whole = || cell.not_voting().is_empty() || cell.was_rebuilt() || is_of_node;
        cell.look()?.judgement.is_well(is_whole)
    }

    fn has_readings(&self, _: &Cell, _: &Subject) -> bool {
        true
    }

    fn ever_healthy(&self, cell: &Cell) -> Option<bool> {
        cell.inventory().has_etcd().then_some(cell.sight.observed.is_some())
    }

    fn is_in_question(&self, cell: &Cell) -> bool {
        cell.look().is_none_or(|look| look.judgement.is_in_question())
    }

    fn confirms(&self, look: Option<&Observation>, destroys: Destroys) -> Option<bool> {
        let judgement = &look?.judgement;
        match destroys {
            // a member is replaced by those that go on without it
            Destroys::Member => judgement.is_degraded(),
            Destroys::Data if judgement.is_only_voter_down() => Some(true),
            Destroys::Nothing | Destroys::Data => judgement.is_lost(),
        }
    }

    fn is_back(&self, cell: &Cell, look: Option<&Observation>, _: &Subject) -> bool {
        look.or(cell.look()).is_some_and(|look| look.judgement.has_quorum())
    }

    /// All of them follow from what a playbook declares.
    fn guards(&self, _: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        Vec::new()
    }

    fn came_back(&self) -> &'static str {
        "The cluster recovered by itself: quorum is back."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        cell.look().map_or((String::new(), String::new()), |look| {
            (look.judgement.quorum.label().into(), look.judgement.reason.clone())
        })
    }
}

/// The verdict where the inventory names no Kubernetes, or nobody has looked at it yet.
fn unseen(cell: &Cell) -> (String, String) {
    let why = match cell.inventory().kubernetes {
        Some(_) => "not probed yet",
        None => "not probed, because the cluster has no `kubernetes` section",
    };
    ("unknown".into(), why.into())
}

/// One node of a cluster.
#[derive(Debug)]
struct Node;

impl Node {
    fn of<'c>(cell: &'c Cell, subject: &Subject) -> Option<&'c NodeState> {
        cell.node(subject.node()?)
    }
}

impl FaultDomain for Node {
    fn is_well(&self, cell: &Cell, subject: &Subject) -> Option<bool> {
        match Self::of(cell, subject)?.verdict {
            node::Verdict::Ready => Some(true),
            node::Verdict::NotReady | node::Verdict::Unreachable => Some(false),
            node::Verdict::Excluded | node::Verdict::Unknown => None,
        }
    }

    /// One that is gone, or away on purpose, is nobody's to mend: its incident ends with its alerts.
    fn has_readings(&self, cell: &Cell, subject: &Subject) -> bool {
        Self::of(cell, subject).is_some_and(|state| state.verdict != node::Verdict::Excluded)
    }

    fn ill(&self, cell: &Cell, response: &Response) -> Vec<Subject> {
        let Some(label) = response.subject.iter().find(|label| *label != "cluster") else {
            return Vec::new();
        };
        let nodes = cell.nodes_seen().and_then(|seen| seen.nodes.as_ref());
        let nodes = nodes.into_iter().flat_map(|nodes| &nodes.nodes);
        let ill = nodes.filter(|(_, state)| {
            matches!(state.verdict, node::Verdict::NotReady | node::Verdict::Unreachable)
        });
        let named = |name: &NodeName| vec![(label.clone(), name.to_string())];
        ill.map(|(name, _)| cell.subject(response.name.as_str(), named(name))).collect()
    }

    /// One node holds nobody back.
    fn is_in_question(&self, _: &Cell) -> bool {
        false
    }

    /// No look at etcd says that a node is to be taken away.
    fn confirms(&self, _: Option<&Observation>, _: Destroys) -> Option<bool> {
        None
    }

    fn is_back(&self, cell: &Cell, _: Option<&Observation>, subject: &Subject) -> bool {
        self.is_well(cell, subject) == Some(true)
    }

    fn guards(
        &self,
        cell: &Cell,
        subject: &Subject,
        limits: &Guards,
        by_person: bool,
    ) -> Vec<Guard> {
        let name = subject.node().unwrap_or_default();
        nodes::guards(cell, name, limits.max_unhealthy_nodes, by_person)
    }

    fn came_back(&self) -> &'static str {
        "The node is ready again and needs no repair."
    }

    fn verdict(&self, cell: &Cell, subject: &Subject) -> (String, String) {
        if cell.nodes_seen().is_none() {
            return unseen(cell);
        }
        let gone = || ("unknown".into(), "the cluster has no such node".into());
        let said = |state: &NodeState| (state.verdict.label().into(), state.why.to_string());
        Self::of(cell, subject).map_or_else(gone, said)
    }
}

/// The API servers of a cluster.
#[derive(Debug)]
struct Api;

impl FaultDomain for Api {
    fn is_well(&self, cell: &Cell, _: &Subject) -> Option<bool> {
        match cell.nodes_seen()?.servers.verdict {
            api_server::Verdict::Up => Some(true),
            api_server::Verdict::Degraded | api_server::Verdict::Down => Some(false),
            api_server::Verdict::Unknown => None,
        }
    }

    fn has_readings(&self, cell: &Cell, _: &Subject) -> bool {
        cell.inventory().kubernetes.is_some()
    }

    fn is_in_question(&self, cell: &Cell) -> bool {
        cell.nodes_seen().is_none_or(|seen| !seen.servers.is_answering())
    }

    /// No look at etcd says that an API server is to be taken away.
    fn confirms(&self, _: Option<&Observation>, _: Destroys) -> Option<bool> {
        None
    }

    fn is_back(&self, cell: &Cell, _: Option<&Observation>, _: &Subject) -> bool {
        cell.nodes_seen().is_some_and(|seen| seen.servers.verdict == api_server::Verdict::Up)
    }

    fn guards(&self, cell: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        vec![nodes::etcd(cell)]
    }

    fn came_back(&self) -> &'static str {
        "The API servers are up again and need no repair."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        let Some(NodesObservation { servers, nodes, .. }) = cell.nodes_seen() else {
            return unseen(cell);
        };
        let is_up = |standing| {
            matches!(standing, Standing::Ready | Standing::Unreached | Standing::Refuses)
        };
        let down = servers.servers.iter().filter(|one| !is_up(one.standing));
        let down = down.filter_map(|one| one.host.as_ref());
        let kept = down.filter(|host| nodes.as_ref().is_some_and(|all| all.keeps_away(host)));
        let kept = kept.map(|host| {
            format!(
                "the node on {host} is cordoned or under maintenance, so its API server is not restarted"
            )
        });
        let reasons: Vec<String> = [servers.reason.clone()].into_iter().chain(kept).collect();
        (servers.verdict.label().into(), reasons.join("; "))
    }
}

/// What the nodes of a cluster share. It has no readings of its own: how many nodes that are not ready speak against
/// it, a response's `confirm` says.
#[derive(Debug)]
struct Network;

impl Network {
    fn nodes(cell: &Cell) -> Option<&node::Judgement> {
        cell.nodes_seen()?.nodes.as_ref().filter(|nodes| nodes.unread.is_none())
    }
}

impl FaultDomain for Network {
    /// Nodes that fell silent, or were not heard yet, no longer speak against it, and do not speak for it.
    fn is_well(&self, cell: &Cell, _: &Subject) -> Option<bool> {
        let mut counts = Self::nodes(cell)?.counts();
        counts.remove(&node::Verdict::Excluded);
        let ready = counts.remove(&node::Verdict::Ready)?;
        (ready > counts.values().sum()).then_some(true)
    }

    fn has_readings(&self, cell: &Cell, _: &Subject) -> bool {
        cell.inventory().kubernetes.is_some()
    }

    /// While many nodes are away, `max_unhealthy_nodes` holds the repair of each back.
    fn is_in_question(&self, _: &Cell) -> bool {
        false
    }

    fn confirms(&self, _: Option<&Observation>, _: Destroys) -> Option<bool> {
        None
    }

    fn is_back(&self, cell: &Cell, _: Option<&Observation>, _: &Subject) -> bool {
        Self::nodes(cell).is_some()
    }

    fn guards(&self, cell: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        vec![nodes::etcd(cell)]
    }

    fn came_back(&self) -> &'static str {
        "The number of unready nodes is now too low to suggest a shared fault."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        let Some(nodes) = Self::nodes(cell) else {
            let unread = |_| ("unknown".into(), "the nodes cannot be read".into());
            return cell.nodes_seen().map_or_else(|| unseen(cell), unread);
        };
        let counts = nodes.counts();
        let mut ill = [node::Verdict::NotReady, node::Verdict::Unreachable].into_iter();
        let verdict = ill.find(|one| counts.contains_key(one)).unwrap_or(node::Verdict::Ready);
        let counts = counts.iter().map(|(verdict, count)| format!("{count} {}", verdict.label()));
        (verdict.label().into(), counts.collect::<Vec<_>>().join(", "))
    }
}

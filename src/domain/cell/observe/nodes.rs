//! Schedules probes of API servers and nodes, and applies their results.
//!
//! These probes are separate from etcd's, so a hung API server does not delay those. Node status is stale while the API
//! server is down, and is not used. For a while afterwards, only leases that were seen to advance count.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::Observer;
use crate::{
    api_server::verdict::{self as servers, Judgement as Servers},
    base::{
        id::{HostName, NodeName},
        time::Time,
    },
    cell::{
        Cell,
        effect::{Effect, NodeLookWanted},
        input::NodesLooked,
    },
    etcd::probe::evidence::Evidence as Observed,
    host::evidence::Hosts,
    node::{
        discovered,
        evidence::{Evidence, Nodes},
        heartbeat::Heartbeats,
        place,
        verdict::{self, Judgement, NodeState, Observation, SETTLES},
    },
    rules::{bindings, expr::Value, response::About},
    run::plan::Plan,
};

/// What hosts said of themselves counts for a look at the API servers on them for this long.
const HOSTS_AGE_MAX: Duration = Duration::from_secs(30);
/// A look that took longer waited for somebody silent.
const SILENT: Duration = Duration::from_secs(1);

/// What was last seen of the API servers and nodes.
#[derive(Debug)]
pub struct NodesObservation {
    /// When that look began.
    pub began: Time,
    /// When it was complete.
    pub at: Time,
    /// What it says of the API servers.
    pub servers: Servers,
    /// What it says of the nodes; none where they were never read.
    pub nodes: Option<Judgement>,
    /// What hosts said of their own services, where they were asked.
    pub hosts: Hosts,
    /// The same for expressions, made when one asks.
    values: OnceLock<BTreeMap<String, Value>>,
}

impl NodesObservation {
    /// `api` and `nodes`, as expressions see them.
    pub fn values(&self) -> &BTreeMap<String, Value> {
        self.values.get_or_init(|| {
            let api = ("api".to_owned(), bindings::api_value(&self.servers, self.nodes.as_ref()));
            let nodes = self.nodes.as_ref().map(bindings::nodes_value);
            let nodes = nodes.map(|nodes| ("nodes".to_owned(), nodes));
            std::iter::once(api).chain(nodes).collect()
        })
    }
}

/// What a cell last saw of its API servers and nodes, and when it looks again.
#[derive(Clone, Debug, Default)]
pub struct NodeSight {
    /// The last look.
    pub seen: Option<Arc<NodesObservation>>,
    /// The nodes as they were last read.
    known: Option<Nodes>,
    beats: Arc<Heartbeats>,
    /// Since when the API server is back, where it was seen to be away.
    back_at: Option<Time>,
    looking: Option<Time>,
    /// When the next one is due.
    pub(in crate::cell) due: Time,
}

impl NodeSight {
    /// Forgets what was seen by another entry of the inventory; a look that is under way is waited for.
    pub(in crate::cell) fn see_anew(&mut self) {
        *self = Self { looking: self.looking, ..Self::default() };
    }
}

impl Cell {
    /// Whether a response about this kind of subject is sampled by node probes instead of etcd probes.
    pub(in crate::cell) fn is_of_nodes(&self, about: About) -> bool {
        match about {
            About::Etcd | About::Host | About::Custom => false,
            About::Node | About::Api | About::Network => self.inventory().kubernetes.is_some(),
        }
    }

    /// What was last seen of the API servers and nodes.
    pub fn nodes_seen(&self) -> Option<&NodesObservation> {
        self.sight.nodes.seen.as_deref()
    }

    /// How a node of a plan is another one by now, or none; `None` also where that cannot be told.
    pub(in crate::cell) fn replaced(&self, plan: &Plan, name: &str) -> Option<String> {
        let nodes = self.nodes_seen()?.nodes.as_ref().filter(|nodes| nodes.unread.is_none())?;
        let uid = plan.nodes.get(name)?;
        match nodes.nodes.get(name) {
            Some(state) if state.node.uid == *uid => None,
            Some(_) => Some(format!("the node {name} was replaced by another with the same name")),
            None => Some(format!("the node {name} was deleted")),
        }
    }

    /// Why nothing can be written to Kubernetes though its API servers answer: not a lease, nor an eviction.
    pub(in crate::cell) fn refuses_writes(&self) -> Option<String> {
        let alarm = self.look()?.judgement.alarms.as_ref()?.first()?;
        Some(format!("etcd refuses writes (alarm {alarm}), so no node lease can be renewed"))
    }

    /// What was last seen of one node.
    pub fn node(&self, name: &str) -> Option<&NodeState> {
        self.nodes_seen()?.nodes.as_ref()?.nodes.get(name)
    }
}

/// Hosts that answered something by their own transport. One that was asked nothing counts as reachable
/// elsewhere, and says nothing here.
fn answering(evidence: &Observed) -> BTreeSet<HostName> {
    let members = evidence.members.values().filter(|member| member.process.value().is_some());
    let hosts = evidence.hosts.iter().filter(|(_, host)| host.free_bytes.is_some());
    members.map(|member| &member.host).chain(hosts.map(|(name, _)| name)).cloned().collect()
}

impl Observer<'_> {
    /// Starts the look that is due.
    pub(super) fn start_node_look(&mut self) {
        let (now, is_open) = (self.draft.now, self.draft.cell.is_urgent());
        let sight = &mut self.draft.cell.sight.nodes;
        if self.draft.cell.setup.cluster.kubernetes.is_none()
            || sight.looking.is_some()
            || sight.due > now
        {
            return;
        }
        let is_back = sight.back_at.is_some_and(|at| now.since(at) < SETTLES);
        let seen = sight.seen.as_ref();
        let was_silent = seen.is_some_and(|seen| seen.at.since(seen.began) > SILENT);
        sight.looking = Some(now);
        let hosts = self.draft.cell.hosts_in_question();
        let wanted = NodeLookWanted { hosts, leases: is_open || is_back, was_silent };
        self.draft.effects.push(Effect::LookAtNodes(wanted));
    }

    /// When to be stepped again for one.
    pub(super) fn wake_for_nodes(&mut self) {
        let sight = &self.draft.cell.sight.nodes;
        if self.draft.cell.setup.cluster.kubernetes.is_some() && sight.looking.is_none() {
            self.draft.wake_at(sight.due);
        }
    }

    /// Takes a look in; `None`: it brought nothing.
    pub(in crate::cell) fn take_nodes(&mut self, looked: Option<&NodesLooked>) {
        let now = self.draft.now;
        let asked = self.draft.cell.sight.nodes.looking.take().unwrap_or(now);
        let began = looked.map_or(asked, |looked| looked.began);
        if began < self.draft.cell.sight.seen_from {
            return; // it was at another entry: the next one is due already
        }
        let servers = match looked {
            Some(looked) => self.judge_servers(looked),
            None => Servers::unknown("the probe returned no result"),
        };
        if !servers.is_answering() {
            // whether it runs is for its host to say
            self.draft.cell.sight.full_due = now;
        }
        let nodes = self.judge_nodes(&servers, looked.map(|looked| &looked.nodes), began);
        let nodes = nodes.map(|nodes| self.draft.cell.dated(nodes));
        let hosts = looked.map(|looked| looked.hosts.clone()).unwrap_or_default();
        let seen =
            NodesObservation { began, at: now, servers, nodes, hosts, values: OnceLock::new() };
        let sight = &mut self.draft.cell.sight.nodes;
        sight.seen = Some(Arc::new(seen));
        if sight.due <= asked {
            sight.due = now.after(self.draft.cell.setup.look_every);
        }
        self.append_health_of_nodes();
        self.draft.executor().cancel_if_replaced();
        self.draft.incidents().open_due();
        self.draft.incidents().sample_those(true);
        let gap = self.gap(true);
        let sight = &mut self.draft.cell.sight.nodes;
        sight.due = gap.map_or(sight.due, |gap| sight.due.min(asked.after(gap / 2).max(now)));
    }

    fn judge_servers(&self, looked: &NodesLooked) -> Servers {
        let look = self.draft.cell.look();
        let recent = look.filter(|look| self.draft.now.since(look.evidence.at) < HOSTS_AGE_MAX);
        let reachable = recent.map(|look| answering(&look.evidence)).unwrap_or_default();
        let blind = look.and_then(|look| look.judgement.blind.as_deref());
        servers::judge(&looked.servers, blind, &reachable, &looked.hosts)
    }

    /// The verdicts on the nodes; none where they were never read.
    fn judge_nodes(
        &mut self,
        servers: &Servers,
        evidence: Option<&Evidence>,
        began: Time,
    ) -> Option<Judgement> {
        let read = evidence.map(|evidence| &evidence.nodes);
        let sight = &mut self.draft.cell.sight.nodes;
        sight.known = read.and_then(|read| read.value()).cloned().or(sight.known.take());
        let (now, hosts) = (self.draft.now, self.hosts_of_nodes());
        let frozen = self.draft.cell.refuses_writes();
        let sight = &mut self.draft.cell.sight.nodes;
        let before = sight.seen.clone();
        let was_away = before.as_ref().is_some_and(|seen| !seen.servers.is_answering());
        let beats = Arc::make_mut(&mut sight.beats);
        if !servers.is_answering() {
            beats.forget();
        } else if was_away || frozen.is_some() {
            beats.forget();
            sight.back_at = Some(now);
        }
        let leases = evidence.and_then(|evidence| evidence.leases.as_ref());
        match leases.map(|read| read.value().filter(|_| servers.is_answering())) {
            Some(Some(leases)) => beats.hear(leases, began, now),
            Some(None) => beats.age(began),
            None => beats.forget(), // nobody lists them any more: what they showed would stand for ever
        }
        let unread = match read {
            _ if !servers.is_answering() => Some(servers.reason.clone()),
            _ if frozen.is_some() => frozen,
            // a server that cannot list what is of now goes on serving a watch, from what it had
            Some(read) => read.detail().map(str::to_owned).or_else(|| {
                leases?.detail().map(|why| format!("the node leases cannot be listed: {why}"))
            }),
            None => None,
        };
        let look = Observation {
            nodes: sight.known.as_ref()?,
            unread: unread.as_deref(),
            beats: &sight.beats,
            is_settled: sight.back_at.is_none_or(|at| now.since(at) >= SETTLES),
            hosts: &hosts,
            now,
        };
        Some(verdict::judge(&look, before.as_ref().and_then(|seen| seen.nodes.as_ref())))
    }

    /// Which hosts the nodes stand on, as they were last read.
    fn hosts_of_nodes(&self) -> BTreeMap<NodeName, HostName> {
        let Some(nodes) = &self.draft.cell.sight.nodes.known else { return BTreeMap::new() };
        let look = self.draft.cell.look();
        let hosts = self.draft.cell.inventory().hosts.iter().map(|(name, host)| {
            let seen = look.and_then(|look| look.evidence.hosts.get(name));
            (
                name,
                seen.and_then(|seen| seen.machine),
                host.address.as_deref(),
                host.provider_id.as_deref(),
            )
        });
        let mut found = place::hosts_of(nodes, hosts);
        for (name, node) in nodes {
            if discovered::applies(self.draft.cell.inventory(), name.as_str(), node) {
                found.entry(name.clone()).or_insert_with(|| name.as_str().into());
            }
        }
        found
    }
}

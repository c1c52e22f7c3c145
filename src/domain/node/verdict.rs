//! The verdict on each node.
//!
//! | API | condition `Ready` | lease | verdict |
//! |---|---|---|---|
//! | down or unknown | any | any | unknown: all of it stands still |
//! | back for a short while | any | not heard yet | unknown: it may be from before |
//! | up | any | stands still | unreachable |
//! | up | true | moves, or is not looked at | ready |
//! | up | false | moves, or is not looked at | not ready |
//! | up | nobody heard from it | moves | unknown: the kubelet lives, and its condition is old |
//! | up | nobody heard from it | is not looked at | unreachable |
//!
//! A node that would be not ready or unreachable is excluded where somebody meant it to be, or is at work
//! on it: it is being deleted, cordoned, has just begun, or carries another healer's mark.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use super::{
    evidence::{Node, Nodes},
    heartbeat::{Heartbeats, Pulse},
    others,
};
use crate::base::{
    id::{HostName, NodeName},
    text,
    time::Time,
};

pub mod fixtures;

/// After the API server is back, for how long its word alone says nothing: the controllers mark a node that
/// died meanwhile after 50 s of new grace, and one that lives is marked as lost until its kubelet is heard.
pub const SETTLES: Duration = Duration::from_secs(75);

/// A node that never was ready has this long to become it: image pulls and network plugins take minutes.
const YOUNG: Duration = Duration::from_mins(10);

/// Nodes that are lost at once are one fault of their way from here on, as the controllers see a zone: more
/// than two, and 55 in 100.
const TOGETHER_MIN: usize = 3;
const TOGETHER_PERCENT: usize = 55;

/// What one look says of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It takes pods, and runs them.
    Ready,
    /// Its kubelet says that it does not.
    NotReady,
    /// Its kubelet is not heard.
    Unreachable,
    /// It is away, and that is nobody's fault.
    Excluded,
    /// Nobody can say.
    Unknown,
}

impl Verdict {
    /// All, in the order of the contract.
    pub const ALL: [Self; 5] =
        [Self::Ready, Self::NotReady, Self::Unreachable, Self::Excluded, Self::Unknown];

    /// The word in expressions, JSON and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NotReady => "not_ready",
            Self::Unreachable => "unreachable",
            Self::Excluded => "excluded",
            Self::Unknown => "unknown",
        }
    }
}

/// Why a verdict is what it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// Its kubelet says so.
    Ready,
    /// Its kubelet says why not.
    Kubelet(Arc<str>, Arc<str>),
    /// Its lease stands still for this long; `true`: and the controllers still call it ready.
    Still(Duration, bool),
    /// The controllers have not heard from it.
    Lost,
    /// Nothing ever came from it.
    NeverCame,
    /// It is one of many.
    Together(Arc<str>),
    /// It is being deleted.
    Deleting,
    /// Somebody cordoned it.
    Cordoned,
    /// It was made a short while ago and never was ready.
    Young,
    /// Another healer's, upgrader's or autoscaler's mark.
    AtWork(&'static str),
    /// Its lease moves, though the controllers call it lost.
    Renews,
    /// The API server came back a short while ago.
    Settles,
    /// Why nothing of now can be read.
    Unread(Arc<str>),
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "the kubelet reports Ready",
            Self::Kubelet(reason, message) => return write!(f, "{reason}: {message}"),
            Self::Still(span, false) => {
                return write!(f, "the lease has not been renewed for {}", text::duration(*span));
            }
            Self::Still(span, true) => {
                let span = text::duration(*span);
                return write!(
                    f,
                    "the lease has not been renewed for {span}, but the node is still marked Ready; also check the \
                     controller-manager"
                );
            }
            Self::Lost => "the kubelet stopped posting node status",
            Self::NeverCame => "the kubelet never posted node status",
            Self::Together(why) | Self::Unread(why) => why,
            Self::Deleting => "the node is being deleted",
            Self::Cordoned => "the node is cordoned",
            Self::Young => "the node is new and has not become ready yet",
            Self::AtWork(who) => who,
            Self::Renews => {
                "the kubelet is renewing its lease, so the node's Ready=Unknown condition is stale"
            }
            Self::Settles => {
                "the API server recovered recently, so the node's status may be stale"
            }
        })
    }
}

/// What one look says of one node.
#[derive(Clone, Debug)]
pub struct NodeState {
    /// The verdict.
    pub verdict: Verdict,
    /// Why.
    pub why: Why,
    /// Since when this verdict was seen; of a node that is not well, as the health record has it.
    pub since: Time,
    /// Whether it was ever seen ready, or else is known not to be new.
    pub was_ready: bool,
    /// When it was last seen to get well. That it can be seen again, after a restart of ours or of the API, is not that.
    pub recovered_at: Option<Time>,
    /// Whether its lease moves; `None` is unknown.
    pub lease_fresh: Option<bool>,
    /// Since when its lease was renewed twice, at least.
    pub renewed_twice_since: Option<Time>,
    /// The host it stands on.
    pub host: Option<HostName>,
    /// The node itself.
    pub node: Arc<Node>,
}

impl NodeState {
    /// Whether it is in somebody's hands, also while it is ready: it may go at any moment.
    pub fn is_kept_away(&self) -> bool {
        let node = &self.node;
        self.verdict == Verdict::Excluded
            || node.cordoned
            || node.deleting
            || others::at_work(node).is_some()
    }

    /// Whether its kubelet says that the container runtime does not answer. One that hangs has a process all the same.
    pub fn is_runtime_down(&self) -> bool {
        matches!(&self.why, Why::Kubelet(_, message) if message.contains("container runtime is down"))
    }
}

/// What one look says of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Judgement {
    /// Each node.
    pub nodes: BTreeMap<NodeName, NodeState>,
    /// Why nothing of now is known of them, where that is so.
    pub unread: Option<Arc<str>>,
    /// What is wrong with many at once.
    pub together: Option<Arc<str>>,
}

/// What a verdict is drawn from.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The nodes, as they were read last.
    pub nodes: &'a Nodes,
    /// Why that is not how they are now, where it is not.
    pub unread: Option<&'a str>,
    /// Their leases.
    pub beats: &'a Heartbeats,
    /// Whether the API server has been there for long enough to be believed.
    pub is_settled: bool,
    /// Where they stand.
    pub hosts: &'a BTreeMap<NodeName, HostName>,
    /// When it is.
    pub now: Time,
}

/// Draws the verdict on every node; `before` is what the last look said.
pub fn judge(look: &Observation<'_>, before: Option<&Judgement>) -> Judgement {
    let unread: Option<Arc<str>> = look.unread.map(Arc::from);
    let nodes = look.nodes.iter().map(|(name, node)| {
        let last = before.and_then(|before| before.nodes.get(name));
        let last = last.filter(|last| last.node.uid == node.uid);
        let pulse = look.beats.of(name);
        let was_ready = last.is_some_and(|last| last.was_ready);
        let (verdict, why) = match &unread {
            Some(why) => (Verdict::Unknown, Why::Unread(why.clone())),
            None => one(node, pulse, was_ready, look),
        };
        let was_ill = last
            .is_some_and(|last| matches!(last.verdict, Verdict::NotReady | Verdict::Unreachable));
        let recovered_at = (was_ill && verdict == Verdict::Ready).then_some(look.now);
        let state = NodeState {
            recovered_at: recovered_at.or_else(|| last?.recovered_at),
            verdict,
            why,
            since: last.filter(|last| last.verdict == verdict).map_or(look.now, |last| last.since),
            was_ready: was_ready || verdict == Verdict::Ready,
            lease_fresh: match pulse {
                _ if unread.is_some() => None,
                Pulse::Beats => Some(true),
                Pulse::Still(_) => Some(false),
                // whose kubelet never came has no lease that could move
                Pulse::Unheard if look.is_settled && node.ready.is_none() => Some(false),
                Pulse::Unheard => None,
            },
            renewed_twice_since: look.beats.twice_since(name).filter(|_| unread.is_none()),
            host: look.hosts.get(name).cloned(),
            node: node.clone(),
        };
        (name.clone(), state)
    });
    let mut judgement = Judgement { nodes: nodes.collect(), unread, together: None };
    judgement.mark_together();
    judgement
}

/// One node of a cluster whose API server answers.
fn one(node: &Node, pulse: Pulse, was_ready: bool, look: &Observation<'_>) -> (Verdict, Why) {
    let ready = node.ready.as_ref();
    let holds = ready.and_then(|ready| ready.holds);
    let (verdict, why) = match (pulse, holds) {
        (Pulse::Unheard, _) if !look.is_settled => return (Verdict::Unknown, Why::Settles),
        (Pulse::Still(span), _) => (Verdict::Unreachable, Why::Still(span, holds == Some(true))),
        (Pulse::Beats | Pulse::Unheard, Some(true)) => return (Verdict::Ready, Why::Ready),
        (Pulse::Beats | Pulse::Unheard, Some(false)) => {
            let said = |text: fn(&_) -> &Arc<str>| ready.map(text).cloned().unwrap_or_default();
            let why = Why::Kubelet(said(|ready| &ready.reason), said(|ready| &ready.message));
            (Verdict::NotReady, why)
        }
        (Pulse::Beats, None) => return (Verdict::Unknown, Why::Renews),
        (Pulse::Unheard, None) if ready.is_none() => (Verdict::Unreachable, Why::NeverCame),
        (Pulse::Unheard, None) => (Verdict::Unreachable, Why::Lost),
    };
    excluded(node, was_ready, look.now).map_or((verdict, why), |why| (Verdict::Excluded, why))
}

/// Why a node that is away is nobody's fault, where it is none.
fn excluded(node: &Node, was_ready: bool, now: Time) -> Option<Why> {
    if node.deleting {
        return Some(Why::Deleting);
    }
    if let Some(who) = others::at_work(node) {
        return Some(Why::AtWork(who));
    }
    if node.cordoned {
        return Some(Why::Cordoned);
    }
    (!was_ready && now.since(node.created) < YOUNG).then_some(Why::Young)
}

impl Judgement {
    /// Whether somebody works on the node of this host. While the nodes cannot be read nobody knows of that.
    pub fn keeps_away(&self, host: &HostName) -> bool {
        let is_kept = |node: &NodeState| node.host.as_ref() == Some(host) && node.is_kept_away();
        self.unread.is_none() && self.nodes.values().any(is_kept)
    }

    /// How many nodes there are of each verdict.
    pub fn counts(&self) -> BTreeMap<Verdict, usize> {
        let mut counts = BTreeMap::new();
        for state in self.nodes.values() {
            *counts.entry(state.verdict).or_default() += 1;
        }
        counts
    }

    /// Gives nodes that are lost together one reason: then it is not theirs.
    fn mark_together(&mut self) {
        let is_lost = |state: &&mut NodeState| state.verdict == Verdict::Unreachable;
        let excluded = self.nodes.values().filter(|state| state.verdict == Verdict::Excluded);
        let all = self.nodes.len() - excluded.count();
        let mut lost: Vec<&mut NodeState> = self.nodes.values_mut().filter(is_lost).collect();
        if lost.len() < TOGETHER_MIN || lost.len() * 100 < all * TOGETHER_PERCENT {
            return;
        }
        let text: Arc<str> = format!(
            "{} of {all} nodes are unreachable at once while the API server responds; first check the kubelets' \
             connection to the API server (load balancer, network, certificates)",
            lost.len()
        )
        .into();
        for state in &mut lost {
            state.why = Why::Together(text.clone());
        }
        self.together = Some(text);
    }
}

#[cfg(test)]
mod tests;

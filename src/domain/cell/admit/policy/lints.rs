//! Finds policy entries and overrides that do not do what they seem to.

use std::collections::BTreeMap;

use super::{
    Decider, ModeQuery, NodeFacts, Trigger,
    table::{is_usable, takes_node},
};
use crate::{
    base::{id::PlaybookName, text},
    inventory::{Cluster, Mode, PolicyEntry},
    rules::{
        Rules,
        action::{Catalogue, Role},
        playbook::model::{DestructionLevel, Playbook},
        response::{RepairComponent, Rung},
    },
};

/// The playbook that restores a quorum without approval, even in `propose` mode.
const START_MEMBERS_PLAYBOOK: &str = "etcd-start-members";

/// A policy entry that has no effect, or a surprising one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyWarning {
    /// The entry's index.
    pub entry: usize,
    /// The index of the playbook in the entry, if the warning is about one.
    pub playbook: Option<usize>,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub help: &'static str,
}

/// The warnings about a cluster's policy. Playbooks that are not loaded are left out.
pub fn policy_warnings(
    cluster: &Cluster,
    rules: &Rules,
    catalogue: &Catalogue,
) -> Vec<PolicyWarning> {
    let mut all = Vec::new();
    for (index, entry) in cluster.policy.iter().enumerate() {
        let mut warn = |playbook, (message, help)| {
            all.push(PolicyWarning { entry: index, playbook, message, help });
        };
        if let Some(found) = entry_warning(cluster, index, entry) {
            warn(None, found);
            continue;
        }
        if let Some(found) = hidden_protection_warning(cluster, rules, index) {
            warn(None, found);
        }
        for (position, name) in entry.playbooks.iter().enumerate() {
            let playbook = rules.playbooks.get(name);
            if let Some(found) =
                playbook.and_then(|it| playbook_warning((cluster, rules, catalogue), index, it))
            {
                warn(Some(position), found);
            }
        }
    }
    all.extend(auto_start_disabled_warning(cluster, rules, catalogue));
    all
}

fn entry_warning(
    cluster: &Cluster,
    index: usize,
    entry: &PolicyEntry,
) -> Option<(String, &'static str)> {
    if cluster.mode == Mode::Observe {
        let message = "this entry has no effect while the cluster's mode is `observe`";
        return Some((message.into(), "set `mode: propose` on the cluster"));
    }
    if entry.nodes.is_some() && cluster.kubernetes.is_none() {
        let message = "this entry has no effect, because the cluster has no nodes";
        return Some((message.into(), "remove `nodes`, or add `kubernetes` to the cluster"));
    }
    let first = earlier_match(cluster, index, None).filter(|_| entry.playbooks.is_empty())?;
    let message = format!("this entry has no effect, because entry {} matches first", first + 1);
    Some((message, "put the more specific entry first"))
}

/// Warns if an entry that protects some nodes from all repairs comes too late for one that is unattended.
fn hidden_protection_warning(
    cluster: &Cluster,
    rules: &Rules,
    index: usize,
) -> Option<(String, &'static str)> {
    let entry = &cluster.policy[index];
    let selector = entry.nodes.as_ref().filter(|_| entry.playbooks.is_empty())?;
    let (name, first) =
        rules.playbooks.values().filter(|it| takes_node(it)).find_map(|playbook| {
            let first = earlier_match(cluster, index, Some(&playbook.name))?;
            (cluster.policy[first].mode == Mode::Auto).then_some((&playbook.name, first + 1))
        })?;
    let message = format!(
        "{name} still runs unattended on the nodes `{selector}`, because entry {first} matches first"
    );
    Some((message, "put the more specific entry first"))
}

/// The index of an earlier entry that matches whenever entry `index` does: for this playbook, or else for all.
fn earlier_match(
    cluster: &Cluster,
    index: usize,
    playbook: Option<&PlaybookName>,
) -> Option<usize> {
    let own_nodes = cluster.policy[index].nodes.as_ref();
    cluster.policy[..index].iter().position(|earlier| {
        playbook.map_or(earlier.playbooks.is_empty(), |name| earlier.has_playbook(name))
            && earlier.nodes.as_ref().is_none_or(|earlier_nodes| {
                own_nodes.is_some_and(|own_nodes| earlier_nodes.covers(own_nodes))
            })
    })
}

fn playbook_warning(
    (cluster, rules, catalogue): (&Cluster, &Rules, &Catalogue),
    index: usize,
    playbook: &Playbook,
) -> Option<(String, &'static str)> {
    let (entry, name) = (&cluster.policy[index], &playbook.name);
    let responses = rules.responses.values();
    let mut using_responses =
        responses.filter(|one| one.ladder.iter().any(|rung| rung.playbook == *name));
    let is_about_node = takes_node(playbook)
        || using_responses.clone().any(|one| one.about == RepairComponent::Node);
    let trigger =
        using_responses.next().map_or(Trigger::Manual(None), |one| Trigger::Schedule(Some(one)));
    let always_asks = ModeQuery { cluster, catalogue, playbook, trigger }.reason_to_always_ask();
    let remove = "remove it from this entry";
    let (cause, help) = if let Some(first) = earlier_match(cluster, index, Some(name)) {
        (format!("entry {} matches first", first + 1), "put the more specific entry first")
    } else if !is_usable(playbook, cluster, catalogue) {
        ("it cannot work on this cluster".into(), "`quorate policy` lists the available repairs")
    } else if entry.nodes.is_some() && !is_about_node {
        ("it is not about a node".into(), "move it to an entry without `nodes`")
    } else {
        (always_asks.filter(|_| entry.mode == Mode::Auto)?.to_owned(), remove)
    };
    Some((format!("this entry has no effect on {name}, because {cause}"), help))
}

fn auto_start_disabled_warning(
    cluster: &Cluster,
    rules: &Rules,
    catalogue: &Catalogue,
) -> Option<PolicyWarning> {
    let playbook = rules
        .playbooks
        .get(START_MEMBERS_PLAYBOOK)
        .filter(|it| is_usable(it, cluster, catalogue))?;
    let mut rungs = rules.responses.values().flat_map(|response| &response.ladder);
    let rung =
        rungs.find(|rung| rung.playbook == playbook.name && rung.mode == Some(Mode::Auto))?;
    let query = ModeQuery { cluster, catalogue, playbook, trigger: Trigger::Rung(rung) };
    let decision = query.decide(NodeFacts::Unselected);
    let (Decider::Policy(entry, _), false) = (decision.by, decision.mode == Mode::Auto) else {
        return None;
    };
    Some(PolicyWarning {
        entry,
        playbook: None,
        message:
            "with this entry, members that crash are not started unattended when the quorum is lost"
                .into(),
        help: "narrow the entry with `playbooks` or `nodes`",
    })
}

/// What one override with `mode: auto` does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverrideNote {
    /// Whether it removes the approval of a playbook that it does not name, and that would ask in every mode.
    pub is_implicit: bool,
    /// The sentences that name the override and its playbooks.
    pub text: String,
}

/// A note for each override that makes playbooks unattended. With a cluster, it lists only those that can work there.
pub fn override_notes(
    cluster: Option<&Cluster>,
    rules: &Rules,
    catalogue: &Catalogue,
) -> Vec<OverrideNote> {
    let mut by_override: BTreeMap<&str, Vec<(&Rung, &Playbook)>> = BTreeMap::new();
    for rung in rules.responses.values().flat_map(|response| &response.ladder) {
        if let Some(by) = rung.mode_override.as_ref().filter(|by| by.is_auto)
            && let Some(playbook) = rules.playbooks.get(&rung.playbook)
            && cluster.is_none_or(|cluster| is_usable(playbook, cluster, catalogue))
        {
            by_override.entry(&by.name).or_default().push((rung, playbook));
        }
    }
    let notes = by_override.into_iter().map(|(name, mut rungs)| {
        rungs.dedup_by_key(|(_, playbook)| playbook.name.clone());
        let is_implicit =
            rungs.iter().any(|(rung, _)| rung.mode_override.as_ref().is_some_and(|by| by.removes_approval_implicitly));
        let names = rungs.iter().map(|(_, playbook)| match playbook.destroys {
            DestructionLevel::Nothing => playbook.name.to_string(),
            DestructionLevel::Member | DestructionLevel::Data => format!("{} (in `auto` mode)", playbook.name),
        });
        let mut text = format!("The override {name} lets {} run without approval.", text::list(names));
        let still_needs_approval = |(rung, playbook): &&(&Rung, &Playbook)| {
            cluster.is_some_and(|cluster| {
                let query = ModeQuery { cluster, catalogue, playbook, trigger: Trigger::Rung(rung) };
                query.has_role(Role::Defragment)
                    && (!cluster.etcd.has_host_access() || cluster.etcd.members.len() < 3)
            })
        };
        if let Some((_, playbook)) = rungs.iter().find(still_needs_approval) {
            text = format!(
                "{text} Unless etcd is full, {} still asks without host access or with fewer than three members. A \
                 `policy` entry that names it accepts that.",
                playbook.name
            );
        }
        if is_implicit {
            text.push_str(" If that is more than you meant, replace it with a `policy` entry.");
        }
        OverrideNote { is_implicit, text }
    });
    notes.collect()
}

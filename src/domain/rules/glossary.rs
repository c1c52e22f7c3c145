//! What the variables and functions of expressions mean.
//!
//! Which there are, and their types, is taken from what expressions are checked against; only the words stand here.

use super::{
    expr::{Schema, Type},
    vocabulary,
};

/// In the place of what people choose.
const NAME: &str = "NAME";

/// By path. One that has fields is named only where there is something to say of all of them.
#[rustfmt::skip]
const VARIABLES: &[(&str, &str)] = &[
    ("now", "The time of this evaluation."),
    ("cluster", "The entry of the inventory. Everywhere."),
    ("cluster.name", "Its name."),
    ("cluster.labels[NAME]", "One of its `labels`."),
    ("cluster.mode", "What may be done without a person."),
    ("cluster.etcd.layout", "How its members run."),
    ("cluster.hosts[NAME].address", "The host's `address`."),
    ("cluster.hosts[NAME].zone", "The host's `zone`."),
    ("cluster.hosts[NAME].control_plane", "The host's `control_plane`."),
    ("subject.NAME", "In responses: the value of a label of `subject`."),
    ("signals", "In responses: what the alerts say, by the names under `signals`."),
    ("signals.NAME.firing", "How many of its alerts fire."),
    ("signals.NAME.resolved", "How many are resolved, and still remembered."),
    ("signals.NAME.age", "Since the first of them fired."),
    ("signals.NAME.labels[NAME]", "A label of its alerts."),
    ("ledger", "In responses: what was tried for this subject before."),
    ("ledger.attempts", "How many attempts there were."),
    ("ledger.last_success", "When the last repair succeeded."),
    ("ledger.unhealthy_for", "For how long it has been unwell."),
    ("ledger.open_loss", "Whether a loss of the cluster is not acknowledged."),
    ("away", "In responses, save in their own `when`: the members that have taken no part for as long as the grace."),
    ("etcd", "What the last look at etcd showed. Everywhere but in a response's own `when`, as are `nodes`, `api` and `hosts`."),
    ("etcd.verdict", "The verdict on its quorum; an unknown one is absent, as any other reading."),
    ("etcd.reason", "Why, for people."),
    ("etcd.voters", "The names of its voters; the peer URL of one that the inventory does not know."),
    ("etcd.has_quorum", "Whether a linearizable read succeeds. The verdict `single` does not tell: it stays while the one voter is down."),
    ("etcd.alarms", "The kinds of alarms that stand."),
    ("etcd.committed.revision", "The revision at the last linearizable read."),
    ("etcd.committed.index", "The raft index at that read: the logs of a majority of the voters reached so far."),
    ("etcd.committed.term", "The raft term at that read: a log that ends in an earlier one lacks something, however long it is."),
    ("etcd.id", "The cluster's id at that read, in hex."),
    ("etcd.given_up[].member", "The id of a member that has left, and whose data nobody misses: a rebuild or a person gave it up, or it left with too few others to be a quorum. The last 32."),
    ("etcd.given_up[].cluster", "The id of its cluster."),
    ("etcd.survivor", "The member that a recovery would start from."),
    ("etcd.loss.lower", "Revisions that would be lost at least."),
    ("etcd.loss.upper", "Revisions that would be lost at most; needs `etcd.write_rate_max`."),
    ("etcd.loss.window", "The time whose writes may be lost."),
    ("etcd.members[NAME].id", "Its id, in hex."),
    ("etcd.members[NAME].host", "Its host; empty where the inventory does not know it."),
    ("etcd.members[NAME].alive", "Whether it lives; false where it is gone or cannot be reached."),
    ("etcd.members[NAME].serving", "Whether its client port answered quorate. Never unknown, and no proof about the other side."),
    ("etcd.members[NAME].quiet", "Whether its host or its own word proves that it serves nobody: only then may it be stopped before a run has asked."),
    ("etcd.members[NAME].earned", "Whether its host showed its process while it served, so that what the host denies now counts."),
    ("etcd.members[NAME].leader", "Whether it is the leader."),
    ("etcd.members[NAME].follows", "Whether it follows the leader that has the quorum, or is that leader."),
    ("etcd.members[NAME].learner", "Whether it is a learner."),
    ("etcd.members[NAME].started", "Whether it ever came up since it was added."),
    ("etcd.members[NAME].revision", "The revision of its store, by its own word."),
    ("etcd.members[NAME].hash", "No look reads it: it is always unknown. `etcd.compare` gives hashes."),
    ("etcd.members[NAME].data", "What its data directory holds."),
    ("etcd.members[NAME].forces", "Where it has `--force-new-cluster`, if it runs and has."),
    ("etcd.members[NAME].unmounted", "Why its data directory is not where its data lay, if it is not."),
    ("etcd.members[NAME].taken", "Who else serves in its place, if anybody."),
    ("etcd.members[NAME].may_run", "Whether its process is shown or anything answers in its place, if only the peer port."),
    ("etcd.members[NAME].replaced", "Why a voter's data is not what it last served with, if it is not: its directory was emptied, restored or made anew."),
    ("etcd.members[NAME].closed", "Whether nothing listens at its client port and no process is shown; that proves no death."),
    ("etcd.members[NAME].permanence", "Why it will not come back, where that is proven."),
    ("etcd.members[NAME].held", "Whether this run has stopped, masked or moved it."),
    ("nodes", "The nodes of Kubernetes. While no API server answers, what changes about them is unknown."),
    ("nodes[NAME].verdict", "The verdict on it."),
    ("nodes[NAME].ready", "Whether that is `ready`."),
    ("nodes[NAME].since", "Since when that verdict is seen."),
    ("nodes[NAME].recovered_at", "When it was last seen to get well."),
    ("nodes[NAME].runtime_down", "Whether its kubelet says that the container runtime does not answer."),
    ("nodes[NAME].lease_fresh", "Whether its lease is being renewed."),
    ("nodes[NAME].renewed_twice_since", "Since when its lease was renewed twice at least."),
    ("nodes[NAME].cordoned", "Whether it is cordoned."),
    ("nodes[NAME].deleting", "Whether it is being deleted."),
    ("nodes[NAME].control_plane", "Whether it is a control plane."),
    ("nodes[NAME].zone", "Its zone."),
    ("nodes[NAME].host", "The host of the inventory that it runs on."),
    ("api.verdict", "The verdict on the API servers."),
    ("api.servers[].host", "The host of one of them."),
    ("api.servers[].ready", "Whether it is ready."),
    ("api.servers[].kept_away", "Whether the node of its host is cordoned, being worked on or going."),
    ("hosts[NAME].reachable", "Whether the way to it answered. Never unknown, and no proof about the other side."),
    ("hosts[NAME].free_bytes", "Its free space, in bytes."),
    ("hosts[NAME].service[NAME].running", "Whether that service runs; unknown while it is being started or ended."),
    ("run.id", "In playbooks: the id of this run."),
    ("params", "In playbooks: their parameters, by name, with the types that they declare."),
    ("steps", "In playbooks: `steps.NAME.output` is what an earlier step gave, and of a call `output.STEP`. A loop gives `output[ITEM].STEP`, the items that `failed`, and for each of those `why[ITEM]` and `kind[ITEM]`; its own steps see which have ended so far."),
    ("self", "In `undo` and `finally`: `self.output` of their step, and `self.changed`, whether it had anything to do."),
];

/// By name: how it is written, and what it gives.
#[rustfmt::skip]
pub const FUNCTIONS: &[(&str, &str)] = &[
    ("age", "`age(time)`: the duration since then."),
    ("all", "`list.all(x, condition)`: whether it holds for every item, or for every key of a map. True of an empty list."),
    ("contains", "`text.contains(part)`: whether the part is in it."),
    ("double", "`double(x)`: a number or a text as a number with decimals."),
    ("duration", "`duration(\"5m\")`: a duration; the text is written out."),
    ("endsWith", "`text.endsWith(part)`: whether it ends so."),
    ("exists", "`list.exists(x, condition)`: whether it holds for some item."),
    ("exists_one", "`list.exists_one(x, condition)`: whether it holds for exactly one item."),
    ("filter", "`list.filter(x, condition)`: the items for which it holds."),
    ("has", "`has(etcd.members[m].revision)`: whether a reading is known. Never unknown itself."),
    ("int", "`int(x)`: a number or a text as a whole number."),
    ("join", "`list.join(\", \")`: the items as one text."),
    ("map", "`list.map(x, value)`: a list of the value for each item."),
    ("matches", "`text.matches(\"^a\")`: whether some part of it matches; the pattern is written out."),
    ("of_member", "`hosts.of_member(name)`: the name of a member's host."),
    ("of_node", "`hosts.of_node(name)`: the name of a node's host."),
    ("quorum", "`quorum(n)`: the majority of so many voters."),
    ("size", "`size(x)` or `x.size()`: the length of a text, a list or a map."),
    ("startsWith", "`text.startsWith(part)`: whether it begins so."),
    ("string", "`string(x)`: a number, a condition, a duration or a time as a text."),
];

/// Every variable and field: its path, its type where it has no fields, and what it means.
pub fn variables() -> Vec<(&'static str, Option<Type>, &'static str)> {
    let types = types();
    let ty = |path: &str| types.iter().find(|(known, _)| known == path).map(|(_, ty)| ty.clone());
    VARIABLES.iter().map(|(path, about)| (*path, ty(path), *about)).collect()
}

/// The values that have no fields, by path.
fn types() -> Vec<(String, Type)> {
    let response = vocabulary::response_schema([NAME], [NAME]);
    let Schema { mut bindings } = vocabulary::playbook_schema(Type::record([]));
    bindings.extend(response.bindings);
    let mut found = vec![("now".to_owned(), Type::Time)];
    for (name, ty) in &bindings {
        leaves(name.to_string(), ty, &mut found);
    }
    found
}

fn leaves(path: String, ty: &Type, found: &mut Vec<(String, Type)>) {
    if let Type::Record(fields) = ty {
        for (name, ty) in fields.iter() {
            leaves(format!("{path}.{name}"), ty, found);
        }
    } else if let Type::Map(value) = ty {
        leaves(format!("{path}[{NAME}]"), value, found);
    } else if let Type::List(item) = ty
        && matches!(**item, Type::Record(_))
    {
        leaves(format!("{path}[]"), item, found);
    } else {
        found.push((path, ty.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rules::expr::callable;

    #[test]
    fn every_variable_is_explained_and_nothing_else() {
        let told: BTreeSet<&str> = VARIABLES.iter().map(|(path, _)| *path).collect();
        let types = types();
        let fields = types.iter().map(|(path, _)| path.as_str());
        let fields: BTreeSet<&str> = fields.collect();
        let untold: Vec<_> = fields.difference(&told).collect();
        assert!(untold.is_empty(), "{untold:?}");
        let strange = told.difference(&fields).filter(|path| !vocabulary::BINDINGS.contains(path));
        assert_eq!(strange.count(), 0, "{:?}", told.difference(&fields));
        for root in vocabulary::BINDINGS {
            assert!(told.iter().any(|path| path.starts_with(root)), "{root}");
        }
    }

    #[test]
    fn every_function_is_explained_and_nothing_else() {
        let told: BTreeSet<&str> = FUNCTIONS.iter().map(|(name, _)| *name).collect();
        assert_eq!(told, callable().collect());
    }
}

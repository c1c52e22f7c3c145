//! The documentation of the variables and functions of expressions.
//!
//! Only the descriptions are here. The types come from the schemas that expressions are checked against.

use super::{
    expr::{Schema, Type},
    vocabulary,
};

/// The placeholder for a user-defined name in a path.
const NAME_PLACEHOLDER: &str = "NAME";

/// The description of each variable, by path. A variable with fields, such as `cluster`, has an entry of its own only
/// if something applies to all of its fields, such as which expressions can use them.
#[rustfmt::skip]
const VARIABLES: &[(&str, &str)] = &[
    ("now", "The time of this evaluation."),
    ("cluster", "The cluster's entry in the inventory. Available in all expressions."),
    ("cluster.name", "The name of the cluster."),
    ("cluster.labels[NAME]", "A value from the cluster's `labels`."),
    ("cluster.mode", "The cluster's `mode`, which determines what runs without approval."),
    ("cluster.triggers", "The cluster's `triggers`."),
    ("cluster.has_power", "Whether a host or the node template has `power`."),
    ("cluster.etcd.bucket", "The S3 bucket for backups, if one is configured."),
    ("cluster.etcd.capabilities", "What the members' platform lets quorate do. `control_members`: start, stop and block members, and set their join arguments. `read_data`: inspect, copy and move data directories. `host_access`: run commands and edit files on the members' hosts."),
    ("cluster.etcd.layout", "How the etcd members are deployed."),
    ("cluster.hosts[NAME].address", "The host's `address`."),
    ("cluster.hosts[NAME].zone", "The host's `zone`."),
    ("cluster.hosts[NAME].control_plane", "The host's `control_plane`."),
    ("subject.NAME", "In responses: the value of a label listed in `subject`."),
    ("host", "In responses with `about: host`, except in `spec.when`: the name of the subject's host."),
    ("queries.NAME", "In responses, except in `spec.when`: the latest result of a query in `queries`."),
    ("signals", "In responses: the state of the matching alerts, by signal name."),
    ("signals.NAME.firing", "The number of the signal's alerts that are firing."),
    ("signals.NAME.resolved", "The number of the signal's alerts that were resolved within `memory`."),
    ("signals.NAME.age", "The time since the signal's first alert fired."),
    ("signals.NAME.labels[NAME]", "A label of the signal's oldest firing alert."),
    ("signals.NAME.annotations[NAME]", "An annotation of the signal's oldest firing alert."),
    ("ledger", "In responses: the repair history of the incident's subject."),
    ("ledger.attempts", "The number of repair attempts."),
    ("ledger.incident_attempts", "The number of attempts in the open incident, except cancelled ones."),
    ("ledger.last_success", "When the last repair succeeded."),
    ("ledger.unhealthy_for", "How long the subject has been unhealthy."),
    ("ledger.open_loss", "Whether the cluster has an unacknowledged loss record."),
    ("away", "In responses, except in `spec.when`: the voters that have not followed the leader for the whole grace \
        period."),
    ("removed_members", "In responses, except in `spec.when`: the inventory members that are not in the cluster and may \
        have been removed on purpose. No response adds them."),
    ("damaged_members", "In responses about etcd, except in `spec.when`: the voters that are down, and whose last start during the \
        present fault failed with an error about their WAL or database."),
    ("etcd", "The result of the last etcd probe. \
        Like `nodes`, `api` and `hosts`, it is available everywhere except in a response's `spec.when`."),
    ("etcd.verdict", "The verdict on etcd's quorum. An unknown verdict is absent, like any other unknown reading."),
    ("etcd.reason", "A human-readable explanation of the verdict."),
    ("etcd.voters", "The names of the voters. A voter that is not in the inventory is listed by its peer URL."),
    ("etcd.leaders", "The voters that are known to be the leader, normally one. \
        Like every member list except `reachable` and `promotable`, it is unknown while `etcd.voters` is."),
    ("etcd.following", "The voters that are known to follow the leader that has quorum, including that leader."),
    ("etcd.not_following", "The voters that are not in `etcd.following`, including those whose state is unknown."),
    ("etcd.alive", "The voters that are known to be running."),
    ("etcd.down", "The voters that are known to be down or unreachable."),
    ("etcd.with_data", "The voters whose data directory is known to hold data."),
    ("etcd.exited", "The voters that are down, still have their data and are not permanently lost."),
    ("etcd.unresponsive", "The voters that are running but known not to follow the leader. \
        It omits a voter whose data was replaced, and one that only quorate cannot reach."),
    ("etcd.lost", "The voters that are proven or attested to be permanently lost."),
    ("etcd.powered_off", "The voters whose host is off and may be switched on."),
    ("etcd.silent", "The voters whose host is on but does not answer, and may be switched on again after a power-off."),
    ("etcd.not_lost", "The voters that are not in `etcd.lost`, including those whose state is unknown."),
    ("etcd.fragmented", "The voters whose database file is at least 45% free, with at least 100 MiB to gain."),
    ("etcd.unfragmented", "The voters that are not worth defragmenting: less than 1 MiB or 5% of the file is free, and the file is \
        not near the quota."),
    ("etcd.near_quota", "The voters whose database file is over 80% of the quota."),
    ("etcd.slow_disks", "The voters whose `fsync_ms` is at least 50, or whose `commit_ms` is at least 100."),
    ("etcd.fast_disks", "The voters whose `fsync_ms` is below 25, and whose `commit_ms` is below 50."),
    ("etcd.reachable", "The inventory members whose host quorate could connect to."),
    ("etcd.non_voters", "The inventory members that are learners or are not in the cluster."),
    ("etcd.promotable", "The inventory members that are learners and answer on their client port."),
    ("etcd.joinable", "The inventory members that could be added now: the member is not a voter or has never started, \
        it is not already running in the cluster, its host is reachable, and every other voter is running."),
    ("etcd.operational", "Whether the verdict is `healthy` or `degraded`. False if it is unknown, or `single`."),
    ("etcd.has_quorum", "Whether a linearizable read succeeds. \
        Use this for a cluster with one voter, whose verdict stays `single` while that voter is down."),
    ("etcd.leaderless", "The voters that answer and report no leader. Empty if any voter reports one. The verdict may be \
        unknown, because the voters that do not answer could have a leader."),
    ("etcd.alarms", "The types of the active alarms."),
    ("etcd.certificates.due", "The members whose client or peer port serves a certificate that has expired or is due for \
        renewal: it expires within 30 days, or within a tenth of its lifetime if that is shorter. A port that does not answer \
        keeps its last reading. Without TLS, `etcd.certificates` is absent."),
    ("etcd.certificates.current", "The members whose certificates were read and are not due for renewal."),
    ("etcd.certificates.expired", "Whether a member's certificate, or quorate's own client certificate, has expired."),
    ("etcd.certificates.own_expired", "Whether quorate's own client certificate has expired."),
    ("etcd.committed.revision", "The revision at the last linearizable read."),
    ("etcd.committed.index", "The raft index at the last linearizable read. \
        The WALs of a majority of the voters had reached it."),
    ("etcd.committed.term", "The raft term at the last linearizable read. \
        A WAL that ends in an earlier term is missing entries, regardless of its length."),
    ("etcd.id", "The cluster ID at the last linearizable read, in hex."),
    ("etcd.given_up[].member", "The ID of a former member whose data is no longer needed: a rebuild or an operator \
        discarded it, or it left with too few other members to form a quorum. The list holds the last 32."),
    ("etcd.given_up[].cluster", "The ID of the cluster that the former member belonged to."),
    ("etcd.survivor", "The member that a recovery would start from."),
    ("etcd.loss.lower", "The minimum number of revisions that would be lost."),
    ("etcd.loss.upper", "The maximum number of revisions that would be lost. Requires `etcd.write_rate_max`."),
    ("etcd.loss.window", "The length of the data loss window."),
    ("etcd.members[NAME].id", "The member ID, in hex."),
    ("etcd.members[NAME].host", "The member's host. Empty if the member is not in the inventory, or the layout is `endpoints`."),
    ("etcd.members[NAME].alive", "Whether the member is running. False if it is down or unreachable."),
    ("etcd.members[NAME].serving", "Whether the member's client port answered quorate. Never unknown. \
        False does not prove that other clients get no answer."),
    ("etcd.members[NAME].quiet", "Whether the member or its host has confirmed that it serves no clients. \
        Only such a member may be stopped before approval."),
    ("etcd.members[NAME].earned", "Whether the host reported the member's process while the member was serving. \
        Only then does a missing process count as evidence."),
    ("etcd.members[NAME].leader", "Whether the member is the leader."),
    ("etcd.members[NAME].follows", "Whether the member follows the leader that has quorum, or is that leader."),
    ("etcd.members[NAME].learner", "Whether the member is a learner."),
    ("etcd.members[NAME].started", "Whether the member has started at least once since it was added."),
    ("etcd.members[NAME].revision", "The revision that the member reports."),
    ("etcd.members[NAME].size_bytes", "The size of the member's database file, which is what the quota limits."),
    ("etcd.members[NAME].used_bytes", "The part of the database file that holds keys and their history."),
    ("etcd.members[NAME].disk_free_bytes", "The free space of the member's data disk, from its host or else from Prometheus."),
    ("etcd.members[NAME].quota_bytes", "The member's quota. Before etcd 3.6, it comes from the member's metrics."),
    ("etcd.members[NAME].fsync_ms", "The mean time that the member took to sync its WAL between two recent probes, \
        in milliseconds."),
    ("etcd.members[NAME].commit_ms", "The mean time that the member took to commit to its database between two recent \
        probes, in milliseconds."),
    ("etcd.members[NAME].hash", "Always unknown, because probes do not read it. Use `etcd.compare` to get hashes."),
    ("etcd.members[NAME].data", "The state of the member's data directory."),
    ("etcd.members[NAME].forces", "Where `--force-new-cluster` is set, if the member is running with that flag."),
    ("etcd.members[NAME].unmounted", "Why the member's data volume appears to be unmounted. Absent otherwise."),
    ("etcd.members[NAME].taken", "The other member that serves at this member's address, if there is one."),
    ("etcd.members[NAME].may_run", "Whether the host reports the member's process, or anything answers at its address, \
        even if only on the peer port."),
    ("etcd.members[NAME].replaced", "Why a voter's data differs from the data it last served: its directory was \
        emptied, restored or recreated. Absent otherwise."),
    ("etcd.members[NAME].closed", "Whether the member's client port is closed and no process is reported. \
        This does not prove that the member is down."),
    ("etcd.members[NAME].permanence", "Why the member is permanently lost, if that is proven."),
    ("etcd.members[NAME].held", "Whether this run has stopped or masked the member, or moved its data."),
    ("nodes", "The Kubernetes nodes. Their status is unknown while no API server answers."),
    ("nodes[NAME].verdict", "The verdict on the node."),
    ("nodes[NAME].ready", "Whether the verdict is `ready`."),
    ("nodes[NAME].since", "When the current verdict was first seen."),
    ("nodes[NAME].recovered_at", "When the node was last seen to recover."),
    ("nodes[NAME].runtime_down", "Whether the kubelet reports that the container runtime is down."),
    ("nodes[NAME].stuck_pods", "The pods that cannot move while the node is unreachable, as `namespace/name`. Known only while the node has an open incident."),
    ("nodes[NAME].lease_fresh", "Whether the node's lease is being renewed."),
    ("nodes[NAME].renewed_twice_since", "The time since which the node's lease has been renewed at least twice."),
    ("nodes[NAME].conditions[NAME].status", "The status of a condition of the node, such as `DiskPressure`."),
    ("nodes[NAME].conditions[NAME].reason", "The condition's reason."),
    ("nodes[NAME].conditions[NAME].since", "When the status last changed. Subtract it from `now` for the condition's age."),
    ("nodes[NAME].problems", "The conditions that call for a remedy according to `kubernetes.conditions`, the most serious first."),
    ("nodes[NAME].remedy", "The remedy for the first of the node's problems, or `ignore` if it has none."),
    ("nodes[NAME].cordoned", "Whether the node is cordoned."),
    ("nodes[NAME].deleting", "Whether the node is being deleted."),
    ("nodes[NAME].control_plane", "Whether the node is a control plane node."),
    ("nodes[NAME].zone", "The node's zone."),
    ("nodes[NAME].labels[NAME]", "A label of the node. Test for one with `\"KEY\" in nodes[NAME].labels`."),
    ("nodes[NAME].host", "The inventory host that the node runs on."),
    ("api.verdict", "The verdict on the API servers."),
    ("api.not_ready", "The hosts of the API servers that are not known to be ready. \
        It omits a server whose node is cordoned, under maintenance or being deleted."),
    ("api.servers[].host", "The host of the API server."),
    ("api.servers[].ready", "Whether the API server is ready."),
    ("api.servers[].kept_away", "Whether the API server's node is cordoned, under maintenance or being deleted."),
    ("hosts[NAME].reachable", "Whether quorate could connect to the host. Never unknown. \
        False does not prove that the host is down."),
    ("hosts[NAME].power", "The state that the host's power controller reported within the last two minutes. \
        It is read while the host does not answer."),
    ("hosts[NAME].keep_off", "For an etcd host with `power` that does not answer: whether it must stay off, because its \
        member was given up, or its node is cordoned or out of service."),
    ("hosts[NAME].free_bytes", "The host's free disk space, in bytes."),
    ("hosts[NAME].service[NAME].running", "Whether the service is running. Unknown while it is starting or stopping."),
    ("run.id", "In playbooks: the ID of this run."),
    ("run.pending_upload.backup", "In a scheduled run that only retries an upload: the ID of the run that took the backup."),
    ("run.pending_upload.members", "In such a run: the members that have a copy of that backup."),
    ("alert.labels[NAME]", "In playbooks: a label of the incident's oldest firing alert when the run started. \
        Unknown in a manual or scheduled run."),
    ("alert.annotations[NAME]", "In playbooks: an annotation of that alert."),
    ("params", "In playbooks: the parameters, by name, with their declared types."),
    ("steps", "In playbooks: `steps.NAME.output` is the output of an earlier step. A call has `output.STEP`. A loop \
        has `output[ITEM].STEP`, the list `failed`, and `why[ITEM]` and `kind[ITEM]` for each failed item. \
        Steps inside a loop see the items that have finished so far."),
    ("self", "In `undo` and `finally`: `self.output` is the output of the enclosing step, and `self.changed` is \
        whether that step changed anything."),
];

/// The name and description of each function.
#[rustfmt::skip]
pub const FUNCTIONS: &[(&str, &str)] = &[
    ("add", "`quantity.add(other)`: the sum of two quantities or numbers, like `+`."),
    ("age", "`age(time)`: the duration since the given time."),
    ("all", "`list.all(x, condition)`: whether the condition holds for every item, or for every key of a map. \
        True for an empty list."),
    ("asApproximateFloat", "`quantity.asApproximateFloat()`: a quantity as a double, which it already is."),
    ("asInteger", "`quantity.asInteger()`: a quantity as an integer, without its fraction."),
    ("ceil", "`math.ceil(x)`: the next whole number upwards, as a double. Use `int()` to get an integer."),
    ("charAt", "`string.charAt(index)`: the character at a position, or an empty string at the end. Positions count \
        code points from 0. One outside the string is an error."),
    ("contains", "`string.contains(part)`: whether the string contains the substring."),
    ("double", "`double(x)`: converts a number or string to a floating-point number."),
    ("duration", "`duration(\"5m\")`: a duration. The argument must be a string literal."),
    ("endsWith", "`string.endsWith(suffix)`: whether the string ends with the suffix."),
    ("exists", "`list.exists(x, condition)`: whether the condition holds for at least one item."),
    ("exists_one", "`list.exists_one(x, condition)`: whether the condition holds for exactly one item."),
    ("filter", "`list.filter(x, condition)`: the items for which the condition holds."),
    ("floor", "`math.floor(x)`: the next whole number downwards, as a double."),
    ("format_bytes", "`format_bytes(1536)`: a number of bytes as text with a binary unit, such as `1.5 KiB`."),
    ("format_quantity", "`format_quantity(quantity(\"8Gi\") * 1.2)`: a number as a Kubernetes quantity, here `10Gi`. \
        It is exact if a unit allows up to five digits, and otherwise rounded up to the largest binary unit of which it \
        has at least four. A fraction below 1024 is written in `m`."),
    ("greatest", "`math.greatest(a, b, …)` or `math.greatest(list)`: the maximum."),
    ("has", "`has(etcd.members[m].revision)`: whether a reading is known. Never unknown itself."),
    ("indexOf", "`string.indexOf(part)` or `string.indexOf(part, from)`: the position of the first occurrence, or -1."),
    ("int", "`int(x)`: converts a number or string to an integer."),
    ("isGreaterThan", "`quantity.isGreaterThan(other)`: the same as `>`."),
    ("isLessThan", "`quantity.isLessThan(other)`: the same as `<`."),
    ("isQuantity", "`isQuantity(string)`: whether `quantity` accepts the string."),
    ("join", "`list.join(\", \")`: joins the items into one string. The separator is optional."),
    ("lastIndexOf", "`string.lastIndexOf(part)` or `string.lastIndexOf(part, from)`: the position of the last \
        occurrence that starts no later than `from`, or -1."),
    ("least", "`math.least(a, b, …)` or `math.least(list)`: the minimum."),
    ("lowerAscii", "`string.lowerAscii()`: the string with its ASCII letters in lower case."),
    ("map", "`list.map(x, value)`: a list with the value computed for each item."),
    ("matches", "`string.matches(\"^a\")`: whether any part of the string matches the regular expression, which must \
        be a string literal."),
    ("of_member", "`hosts.of_member(name)`: the name of a member's host."),
    ("of_node", "`hosts.of_node(name)`: the name of a node's host."),
    ("quantity", "`quantity(\"10Gi\")`: a Kubernetes quantity as a double in its base unit, such as bytes or cores."),
    ("quantity_bytes", "`quantity_bytes(\"10Gi\")`: the bytes in a Kubernetes quantity, as an integer, rounded up."),
    ("quorum", "`quorum(n)`: the size of a majority of `n` voters."),
    ("replace", "`string.replace(old, new)` or `string.replace(old, new, limit)`: replaces every occurrence of a \
        substring, or the first `limit`."),
    ("round", "`math.round(x)`: the nearest whole number, as a double. A half is rounded away from zero."),
    ("size", "`size(x)` or `x.size()`: the length of a string, list or map."),
    ("split", "`string.split(separator)` or `string.split(separator, limit)`: the list of the parts between the \
        separators. With `limit`, the last part is the rest of the string."),
    ("startsWith", "`string.startsWith(prefix)`: whether the string starts with the prefix."),
    ("string", "`string(x)`: converts a value to a string. A list or a map becomes JSON."),
    ("sub", "`quantity.sub(other)`: the difference of two quantities or numbers, like `-`."),
    ("substring", "`string.substring(start)` or `string.substring(start, end)`: the characters from `start` up to, \
        but not including, `end`."),
    ("trim", "`string.trim()`: the string without leading and trailing white space."),
    ("upperAscii", "`string.upperAscii()`: the string with its ASCII letters in upper case."),
];

/// Every documented variable and field: its path, its type if it is a leaf, and its description.
pub fn variables() -> Vec<(&'static str, Option<Type>, &'static str)> {
    let types = variable_types();
    let ty = |path: &str| types.iter().find(|(known, _)| known == path).map(|(_, ty)| ty.clone());
    VARIABLES.iter().map(|(path, about)| (*path, ty(path), *about)).collect()
}

/// The path and type of every leaf value in the schemas.
fn variable_types() -> Vec<(String, Type)> {
    let response = vocabulary::response_schema([NAME_PLACEHOLDER], [NAME_PLACEHOLDER])
        .with("host", Type::Str)
        .with("queries", Type::record([(NAME_PLACEHOLDER, Type::Double)]));
    let Schema { mut bindings } = vocabulary::playbook_schema(Type::record([]));
    bindings.extend(response.bindings);
    let mut found = vec![("now".to_owned(), Type::Time)];
    for (name, ty) in &bindings {
        collect_leaf_types(name.to_string(), ty, &mut found);
    }
    found
}

fn collect_leaf_types(path: String, ty: &Type, found: &mut Vec<(String, Type)>) {
    if let Type::Record(fields) = ty {
        for (name, ty) in fields.iter() {
            collect_leaf_types(format!("{path}.{name}"), ty, found);
        }
    } else if let Type::Map(value) = ty {
        collect_leaf_types(format!("{path}[{NAME_PLACEHOLDER}]"), value, found);
    } else if let Type::List(item) = ty
        && matches!(**item, Type::Record(_))
    {
        collect_leaf_types(format!("{path}[]"), item, found);
    } else {
        found.push((path, ty.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rules::expr::callable_names;

    #[test]
    fn glossary_matches_variables() {
        let told: BTreeSet<&str> = VARIABLES.iter().map(|(path, _)| *path).collect();
        let types = variable_types();
        let fields = types.iter().map(|(path, _)| path.as_str());
        let fields: BTreeSet<&str> = fields.collect();
        let untold: Vec<_> = fields.difference(&told).collect();
        assert!(untold.is_empty(), "{untold:?}");
        let strange =
            told.difference(&fields).filter(|path| !vocabulary::BUILTIN_VARIABLES.contains(path));
        assert_eq!(strange.count(), 0, "{:?}", told.difference(&fields));
        for root in vocabulary::BUILTIN_VARIABLES {
            assert!(told.iter().any(|path| path.starts_with(root)), "{root}");
        }
    }

    #[test]
    fn glossary_matches_functions() {
        let told: BTreeSet<&str> = FUNCTIONS.iter().map(|(name, _)| *name).collect();
        assert_eq!(told, callable_names().collect());
    }
}

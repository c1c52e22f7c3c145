//! The fields of `etcd` and `api` that summarize other readings, such as the member list `etcd.exited`.
//!
//! A member is in a list only if every reading that the list tests is known, so an unknown reading makes it neither
//! healthy nor a candidate for a repair. A list that needs `etcd.voters` is absent while the voters are unknown.
//!
//! The fields are computed from the variables instead of the probe, so they can also be added to stored variables.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use super::{
    bindings::capabilities_value,
    expr::{Type, Value},
};
use crate::inventory::platform::capabilities_of_stored_layout;

#[cfg(test)]
mod tests;

/// A database is fragmented if this many bytes and this share of its file are free.
const FRAGMENTED_BYTES: i64 = 100 << 20;
const FRAGMENTED_PERCENT: i64 = 45;
/// Defragmenting gains little unless this many bytes and this share of the file are free.
const RECLAIMABLE_BYTES: i64 = 1 << 20;
const RECLAIMABLE_PERCENT: i64 = 5;
/// A database file above this share of the quota is near it.
const NEAR_QUOTA_PERCENT: i64 = 80;
/// The mean latencies from which a disk is slow. It is fast below half of each, so that similar disks are never told
/// apart.
const SLOW_DISK_MS: [(&str, i64); 2] = [("fsync_ms", 50), ("commit_ms", 100)];

/// The members that a list is chosen from.
#[derive(Clone, Copy)]
enum Among {
    /// The voters, in the order of `etcd.voters`.
    Voters,
    /// The members that have a host in the inventory, in name order.
    Inventory,
    /// Like `Inventory`, but only while the voters are known.
    InventoryIfVotersKnown,
}

/// Whether a member belongs in a list.
type Test = fn(&Member<'_>) -> bool;

/// The member lists under `etcd`. The glossary describes each one.
const LISTS: &[(&str, Among, Test)] = &[
    ("leaders", Among::Voters, |m| m.is("leader")),
    ("following", Among::Voters, |m| m.is("follows")),
    ("not_following", Among::Voters, |m| !m.is("follows")),
    ("alive", Among::Voters, |m| m.is("alive")),
    ("down", Among::Voters, |m| m.is_not("alive")),
    ("with_data", Among::Voters, |m| m.has_data()),
    ("exited", Among::Voters, |m| m.is_not("alive") && m.has_data() && !m.has("permanence")),
    ("unresponsive", Among::Voters, |m| m.is("alive") && m.is_not("follows") && !m.has("replaced")),
    ("lost", Among::Voters, |m| m.has("permanence")),
    ("not_lost", Among::Voters, |m| !m.has("permanence")),
    ("powered_off", Among::Voters, |m| m.awaits_power("off")),
    ("silent", Among::Voters, |m| m.awaits_power("on")),
    ("fragmented", Among::Voters, |m| m.is_fragmented()),
    ("unfragmented", Among::Voters, |m| m.is_unfragmented()),
    ("near_quota", Among::Voters, |m| m.is_near_quota()),
    ("slow_disks", Among::Voters, |m| m.has_slow_disk()),
    ("fast_disks", Among::Voters, |m| m.has_fast_disk()),
    ("reachable", Among::Inventory, |m| m.is_reachable()),
    ("promotable", Among::Inventory, |m| m.is("learner") && m.is("serving")),
    ("non_voters", Among::InventoryIfVotersKnown, |m| !m.is_voter()),
    ("joinable", Among::InventoryIfVotersKnown, |m| m.is_joinable()),
];

/// The readings that the lists are computed from.
struct Readings<'v> {
    members: &'v BTreeMap<Arc<str>, Value>,
    voters: Option<Vec<&'v str>>,
    hosts: Option<&'v Value>,
}

impl Readings<'_> {
    fn member<'m>(&'m self, name: &'m str) -> Member<'m> {
        Member { name, fields: self.members.get(name), cluster: self }
    }

    /// The members that pass `test`, or `None` if the list is unknown.
    fn list(&self, among: Among, test: Test) -> Option<Value> {
        let in_inventory = || {
            let names = self.members.keys().map(|name| &**name);
            names.filter(|name| self.member(name).host().is_some()).collect()
        };
        let names: Vec<&str> = match among {
            Among::Voters => self.voters.clone()?,
            Among::Inventory => in_inventory(),
            Among::InventoryIfVotersKnown => self.voters.is_some().then(in_inventory)?,
        };
        let names = names.into_iter().filter(|name| test(&self.member(name)));
        Some(Value::list(names.map(Value::str).collect()))
    }
}

/// One entry of `etcd.members`.
struct Member<'v> {
    name: &'v str,
    fields: Option<&'v Value>,
    cluster: &'v Readings<'v>,
}

impl Member<'_> {
    fn get(&self, field: &str) -> Option<&Value> {
        self.fields?.get(field)
    }

    fn has(&self, field: &str) -> bool {
        self.get(field).is_some()
    }

    /// Whether the reading is known to be true.
    fn is(&self, field: &str) -> bool {
        self.get(field).and_then(Value::as_bool) == Some(true)
    }

    /// Whether the reading is known to be false.
    fn is_not(&self, field: &str) -> bool {
        self.get(field).and_then(Value::as_bool) == Some(false)
    }

    fn int(&self, field: &str) -> Option<i64> {
        self.get(field)?.as_int()
    }

    fn is_fragmented(&self) -> bool {
        self.int("size_bytes").zip(self.int("used_bytes")).is_some_and(|(size, used)| {
            let free = size.saturating_sub(used);
            free >= FRAGMENTED_BYTES && free >= size / 100 * FRAGMENTED_PERCENT
        })
    }

    fn is_unfragmented(&self) -> bool {
        !self.is_near_quota()
            && self.int("size_bytes").zip(self.int("used_bytes")).is_some_and(|(size, used)| {
                let free = size.saturating_sub(used);
                free < RECLAIMABLE_BYTES || free < size / 100 * RECLAIMABLE_PERCENT
            })
    }

    fn is_near_quota(&self) -> bool {
        let sizes = self.int("size_bytes").zip(self.int("quota_bytes"));
        sizes.is_some_and(|(size, quota)| size > quota / 100 * NEAR_QUOTA_PERCENT)
    }

    fn has_slow_disk(&self) -> bool {
        SLOW_DISK_MS.iter().any(|(field, slow)| self.int(field).is_some_and(|ms| ms >= *slow))
    }

    fn has_fast_disk(&self) -> bool {
        SLOW_DISK_MS.iter().all(|(field, slow)| self.int(field).is_some_and(|ms| ms < slow / 2))
    }

    fn has_data(&self) -> bool {
        self.get("data").and_then(Value::as_str) == Some("present")
    }

    fn host(&self) -> Option<&str> {
        self.get("host")?.as_str().filter(|host| !host.is_empty())
    }

    fn host_field(&self, field: &str) -> Option<&Value> {
        self.cluster.hosts?.get(self.host()?)?.get(field)
    }

    fn is_reachable(&self) -> bool {
        self.host_field("reachable").and_then(Value::as_bool) == Some(true)
    }

    /// Whether the member and its host do not answer, the host has this power state, and it may be switched on.
    fn awaits_power(&self, state: &str) -> bool {
        !self.is("alive")
            && !self.is_reachable()
            && self.host_field("power").and_then(Value::as_str) == Some(state)
            && self.host_field("keep_off").and_then(Value::as_bool) == Some(false)
    }

    fn is_voter(&self) -> bool {
        self.cluster.voters.iter().flatten().any(|voter| *voter == self.name)
    }

    fn is_joinable(&self) -> bool {
        // `started` is known only for a member in etcd's member list. If such a member is running, it may already be
        // joining and loading a snapshot, so it must not be joined again.
        let is_joining = self.has("started") && self.is("alive");
        // etcd accepts no new member while another voter is down.
        let mut others = self.cluster.voters.iter().flatten().filter(|voter| **voter != self.name);
        self.is_reachable()
            && !is_joining
            && (!self.is_voter() || self.is_not("started"))
            && others.all(|voter| self.cluster.member(voter).is("alive"))
    }
}

/// The names and types of the derived fields of `etcd`.
pub(super) fn etcd_types() -> impl Iterator<Item = (Arc<str>, Type)> {
    let lists = LISTS.iter().map(|(name, ..)| (Arc::from(*name), Type::list(Type::Str)));
    lists.chain([(Arc::from("operational"), Type::Bool)])
}

/// Adds the derived fields to the variables `etcd` and `api`, replacing any earlier values.
pub(crate) fn add_to(variables: &mut BTreeMap<String, Value>) {
    let etcd = variables.get("etcd").and_then(|etcd| etcd_fields(etcd, variables.get("hosts")));
    let api = variables.get("api").and_then(api_fields);
    for (name, fields) in [("etcd", etcd), ("api", api)] {
        if let (Some(Value::Map(record)), Some(fields)) = (variables.get_mut(name), fields) {
            let fields = fields.into_iter().map(|(field, value)| (Arc::from(field), value));
            Arc::make_mut(record).extend(fields);
        }
    }
}

/// Returns stored variables, adding the derived fields if they are missing, as in records from before 0.3.0. Derived
/// fields that were stored are not recomputed, because the stored `hosts` may omit hosts that they depend on.
pub(crate) fn completed(stored: &BTreeMap<String, Value>) -> Cow<'_, BTreeMap<String, Value>> {
    let mut variables = Cow::Borrowed(stored);
    if stored.get("etcd").and_then(|etcd| etcd.get("operational")).is_none() {
        add_to(variables.to_mut());
    }
    if let Some(cluster) = stored.get("cluster").and_then(add_capabilities) {
        variables.to_mut().insert("cluster".into(), cluster);
    }
    variables
}

/// A stored `cluster` with `etcd.capabilities` added, or `None` if it already has them.
fn add_capabilities(cluster: &Value) -> Option<Value> {
    let old = cluster.get("etcd").filter(|etcd| etcd.get("capabilities").is_none())?;
    let capabilities = capabilities_of_stored_layout(old.get("layout")?.as_str()?);
    let (mut fields, mut etcd) = (cluster.as_map()?.clone(), old.as_map()?.clone());
    etcd.insert("capabilities".into(), capabilities_value(capabilities));
    fields.insert("etcd".into(), Value::map(etcd));
    Some(Value::map(fields))
}

fn etcd_fields(etcd: &Value, hosts: Option<&Value>) -> Option<Vec<(&'static str, Value)>> {
    let voters = etcd.get("voters").and_then(Value::as_list);
    let voters = voters.map(|names| names.iter().filter_map(Value::as_str).collect());
    let readings = Readings { members: etcd.get("members")?.as_map()?, voters, hosts };
    let lists =
        LISTS.iter().filter_map(|(name, among, test)| Some((*name, readings.list(*among, *test)?)));
    let verdict = etcd.get("verdict").and_then(Value::as_str);
    let is_operational = matches!(verdict, Some("healthy" | "degraded"));
    Some(lists.chain([("operational", Value::Bool(is_operational))]).collect())
}

fn api_fields(api: &Value) -> Option<Vec<(&'static str, Value)>> {
    let is = |server: &Value, field| server.get(field).and_then(Value::as_bool) == Some(true);
    let servers = api.get("servers")?.as_list()?.iter();
    let servers = servers.filter(|server| !is(server, "ready") && !is(server, "kept_away"));
    let hosts = servers.filter_map(|server| server.get("host").cloned());
    Some(vec![("not_ready", Value::list(hosts.collect()))])
}

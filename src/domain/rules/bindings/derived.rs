//! The fields of `etcd` and `api` that summarize other readings, such as the member list `etcd.exited`.
//!
//! A member is in a list only if every reading that the list tests is known, so an unknown reading makes it neither
//! healthy nor a candidate for a repair. A list that needs `etcd.voters` is absent while the voters are unknown.
//!
//! The fields are computed from the variables instead of the probe, so they can also be added to stored variables.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use super::{
    cluster::capabilities_value,
    record::{extend, list, records},
};
use crate::{inventory::platform::capabilities_of_stored_layout, rules::expr::Value};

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

records! {
    ETCD = fn etcd_fields(etcd: &Readings<'_>, verdict: Option<&str>) {
        /// The voters that are known to be the leader, normally one. Like every member list except `reachable` and
        /// `promotable`, it is unknown while `etcd.voters` is.
        leaders: List(&Str) => etcd.voters_where(|m| m.is("leader"));
        /// The voters that are known to follow the leader that has quorum, including that leader.
        following: List(&Str) => etcd.voters_where(|m| m.is("follows"));
        /// The voters that are not in `etcd.following`, including those whose state is unknown.
        not_following: List(&Str) => etcd.voters_where(|m| !m.is("follows"));
        /// The voters that are known to be running.
        alive: List(&Str) => etcd.voters_where(|m| m.is("alive"));
        /// The voters that are known to be down or unreachable.
        down: List(&Str) => etcd.voters_where(|m| m.is_not("alive"));
        /// The voters whose data directory is known to hold data.
        with_data: List(&Str) => etcd.voters_where(Member::has_data);
        /// The voters that are down, still have their data and are not permanently lost.
        exited: List(&Str) => etcd.voters_where(|m| m.is_not("alive") && m.has_data() && !m.has("permanence"));
        /// The voters that are running but known not to follow the leader. It omits a voter whose data was replaced,
        /// and one that only quorate cannot reach.
        unresponsive: List(&Str) => etcd.voters_where(|m| m.is("alive") && m.is_not("follows") && !m.has("replaced"));
        /// The voters that are proven or attested to be permanently lost.
        lost: List(&Str) => etcd.voters_where(|m| m.has("permanence"));
        /// The voters whose host is off and may be switched on.
        powered_off: List(&Str) => etcd.voters_where(|m| m.may_power_on_from("off"));
        /// The voters whose host is on but does not answer, and may be switched on again after a power-off.
        silent: List(&Str) => etcd.voters_where(|m| m.may_power_on_from("on"));
        /// The voters that are not in `etcd.lost`, including those whose state is unknown.
        not_lost: List(&Str) => etcd.voters_where(|m| !m.has("permanence"));
        /// The voters whose database file is at least 45% free, with at least 100 MiB to gain.
        fragmented: List(&Str) => etcd.voters_where(Member::is_fragmented);
        /// The voters that are not worth defragmenting: less than 1 MiB or 5% of the file is free, and the file is not
        /// near the quota.
        unfragmented: List(&Str) => etcd.voters_where(Member::is_unfragmented);
        /// The voters whose database file is over 80% of the quota.
        near_quota: List(&Str) => etcd.voters_where(Member::is_near_quota);
        /// The voters whose `fsync_ms` is at least 50, or whose `commit_ms` is at least 100.
        slow_disks: List(&Str) => etcd.voters_where(Member::has_slow_disk);
        /// The voters whose `fsync_ms` is below 25, and whose `commit_ms` is below 50.
        fast_disks: List(&Str) => etcd.voters_where(Member::has_fast_disk);
        /// The inventory members whose host quorate could connect to.
        reachable: List(&Str) => etcd.inventory_where(Member::is_reachable);
        /// The inventory members that are learners or are not in the cluster.
        non_voters: List(&Str) => etcd.voters.is_some().then(|| etcd.inventory_where(|m| !m.is_voter()));
        /// The inventory members that are learners and answer on their client port.
        promotable: List(&Str) => etcd.inventory_where(|m| m.is("learner") && m.is("serving"));
        /// The inventory members that could be added now: the member is not a voter or has never started, it is not
        /// already running in the cluster, its host is reachable, and every other voter is running.
        joinable: List(&Str) => etcd.voters.is_some().then(|| etcd.inventory_where(Member::is_joinable));
        /// Whether the verdict is `healthy` or `degraded`. False if it is unknown, or `single`.
        operational: Bool => matches!(verdict, Some("healthy" | "degraded"));
    }

    API = fn api_fields(servers: &[Value]) {
        /// The hosts of the API servers that are not known to be ready. It omits a server whose node is cordoned, under
        /// maintenance or being deleted.
        not_ready: List(&Str) => {
            let is = |server: &Value, field| server.get(field).and_then(Value::as_bool) == Some(true);
            list(servers.iter().filter(|it| !is(it, "ready") && !is(it, "kept_away")).map(|it| it.get("host").cloned()))
        };
    }
}

/// The readings that the lists are computed from.
struct Readings<'v> {
    members: &'v BTreeMap<Arc<str>, Value>,
    voters: Option<Vec<&'v str>>,
    hosts: Option<&'v Value>,
}

impl Readings<'_> {
    fn member<'m>(&'m self, name: &'m str) -> Member<'m> {
        Member { name, fields: self.members.get(name), readings: self }
    }

    /// The voters that pass `test`, in the order of `etcd.voters`. `None` while the voters are unknown.
    fn voters_where<'m>(&'m self, test: fn(&Member<'m>) -> bool) -> Option<Value> {
        Some(list(self.voters.as_ref()?.iter().copied().filter(|name| test(&self.member(name)))))
    }

    /// The members that have a host in the inventory and pass `test`, in name order.
    fn inventory_where<'m>(&'m self, test: fn(&Member<'m>) -> bool) -> Value {
        let members = self.members.keys().map(|name| self.member(name));
        list(members.filter(|member| member.host().is_some() && test(member)).map(|it| it.name))
    }
}

/// One entry of `etcd.members`.
struct Member<'v> {
    name: &'v str,
    fields: Option<&'v Value>,
    readings: &'v Readings<'v>,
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
        self.readings.hosts?.get(self.host()?)?.get(field)
    }

    fn is_reachable(&self) -> bool {
        self.host_field("reachable").and_then(Value::as_bool) == Some(true)
    }

    /// Whether the member is not known to be alive, and its host is not reachable, has this power state and may be
    /// switched on.
    fn may_power_on_from(&self, state: &str) -> bool {
        !self.is("alive")
            && !self.is_reachable()
            && self.host_field("power").and_then(Value::as_str) == Some(state)
            && self.host_field("keep_off").and_then(Value::as_bool) == Some(false)
    }

    fn is_voter(&self) -> bool {
        self.readings.voters.iter().flatten().any(|voter| *voter == self.name)
    }

    fn is_joinable(&self) -> bool {
        // `started` is known only for a member in etcd's member list. If such a member is running, it may already be
        // joining and loading a snapshot, so it must not be joined again.
        let is_joining = self.has("started") && self.is("alive");
        // etcd accepts no new member while another voter is down.
        let mut others = self.readings.voters.iter().flatten().filter(|voter| **voter != self.name);
        self.is_reachable()
            && !is_joining
            && (!self.is_voter() || self.is_not("started"))
            && others.all(|voter| self.readings.member(voter).is("alive"))
    }
}

/// Adds the derived fields to the variables `etcd` and `api`, replacing any earlier values.
pub(crate) fn add_to(variables: &mut BTreeMap<String, Value>) {
    let etcd = variables.get("etcd").and_then(|etcd| derive_etcd(etcd, variables.get("hosts")));
    let api = variables.get("api").and_then(|api| api.get("servers")?.as_list()).map(api_fields);
    for (name, fields) in [("etcd", etcd), ("api", api)] {
        if let (Some(record), Some(fields)) = (variables.get_mut(name), fields) {
            extend(record, fields);
        }
    }
}

/// Returns stored variables, adding the derived fields if they are missing, as in records from before 0.3.0. Derived
/// fields that were stored are not recomputed, because the stored `hosts` may omit hosts that they depend on.
pub(crate) fn with_derived_fields(
    stored: &BTreeMap<String, Value>,
) -> Cow<'_, BTreeMap<String, Value>> {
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

fn derive_etcd(etcd: &Value, hosts: Option<&Value>) -> Option<Value> {
    let voters = etcd.get("voters").and_then(Value::as_list);
    let voters = voters.map(|names| names.iter().filter_map(Value::as_str).collect());
    let readings = Readings { members: etcd.get("members")?.as_map()?, voters, hosts };
    Some(etcd_fields(&readings, etcd.get("verdict").and_then(Value::as_str)))
}

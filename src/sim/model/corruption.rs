//! Simulated corruption of members' data, and the actions that find it.

use super::etcd::data_hash;
use crate::world::{SimClusterModel, SimMemberData};
use quorate_domain::{
    etcd::health::{
        corruption::{StoreHash, VoterHashes, judge_hashes},
        divergence::{ComparedVoters, judge_rounds, uncompared},
    },
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

/// The hash that a running member reports. Every corrupt member has a different one.
pub(super) fn served_hash(world: &SimClusterModel, data: &SimMemberData) -> i64 {
    let damage = world.corrupt_members.iter().zip(1_i64..).find(|(id, _)| **id == data.id);
    data_hash(data) + damage.map_or(0, |(_, nth)| nth << 32)
}

pub(super) fn find_corrupt_member(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    let unavailable = |message: &str| Failure::new(ErrorKind::Unavailable, message);
    let cluster =
        world.cluster_with_leader().ok_or_else(|| unavailable("the cluster has no leader"))?;
    let mut hashes = VoterHashes::new();
    for name in world.voters(cluster) {
        let machine = world.machines.get(&name).filter(|_| world.is_member_serving(&name, cluster));
        let data = machine.and_then(|machine| machine.data.as_ref());
        let data = data.ok_or_else(|| unavailable(&format!("{name} is not responding")))?;
        let hash = served_hash(world, data);
        hashes.insert(name, StoreHash { revision: data.revision, compact_revision: -1, hash });
    }
    judge_hashes(&hashes, &hashes)
}

pub(super) fn compare_hashes(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let Some(cluster) = world.cluster_with_leader() else {
        return Ok(uncompared("the cluster has no leader"));
    };
    let ignored = call.args.get("ignore").and_then(Value::as_list).unwrap_or_default();
    let (mut voters, mut hashes) = (ComparedVoters::new(), VoterHashes::new());
    for name in world.voters(cluster) {
        if ignored.iter().any(|ignored_name| ignored_name.as_str() == Some(name.as_str())) {
            continue;
        }
        let data = world.machines.get(&name).and_then(|machine| machine.data.as_ref());
        voters.insert(name.clone(), data.map_or_default(|data| data.id));
        if let Some(data) = data.filter(|_| world.is_member_serving(&name, cluster)) {
            let hash = served_hash(world, data);
            hashes.insert(name, StoreHash { revision: data.revision, compact_revision: -1, hash });
        }
    }
    judge_rounds(&voters, &hashes, &hashes)
}

//! What this replica knows about the others: each cluster's shard, and each shard's leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use tokio::sync::watch;

use super::{Peer, SharedState};
use crate::{auth::local_token::random_hex, error::Refusal};
use quorate_domain::{
    base::id::ClusterName,
    inventory::{Cluster, DEFAULT_SHARD},
};

/// The shard of each configured cluster.
#[derive(Debug)]
pub struct ShardPlacement {
    clusters: BTreeMap<ClusterName, String>,
    shards: BTreeSet<String>,
    /// A digest of the inventory and the rules.
    pub digest: String,
}

impl ShardPlacement {
    pub fn new(clusters: &[Arc<Cluster>], digest: String) -> Self {
        let clusters: BTreeMap<_, _> = clusters
            .iter()
            .map(|cluster| (cluster.name.clone(), cluster.shard().to_owned()))
            .collect();
        let mut shards: BTreeSet<_> = clusters.values().cloned().collect();
        if shards.is_empty() {
            shards.insert(DEFAULT_SHARD.into());
        }
        Self { clusters, shards, digest }
    }

    /// All shards, by name. There is at least one.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = &str> {
        self.shards.iter().map(String::as_str)
    }

    /// The shard for anything that belongs to no cluster.
    pub(super) fn fallback_shard(&self) -> &str {
        self.shards.get(DEFAULT_SHARD).or(self.shards.first()).map_or(DEFAULT_SHARD, String::as_str)
    }

    pub(crate) fn shard_of(&self, cluster: &str) -> &str {
        self.clusters.get(cluster).map_or_else(|| self.fallback_shard(), String::as_str)
    }
}

/// The replicas, as last read from the database.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// The replicas that have reported recently, by id.
    pub peers: BTreeMap<String, Arc<Peer>>,
    /// For each shard, the id of the replica that holds its lease, and the lease's epoch: a number that increases with
    /// each new holder.
    pub leases: BTreeMap<String, (String, u64)>,
    /// Why the last read failed.
    pub error: Option<String>,
    /// Why the database does not provide the configured durability.
    pub durability_error: Option<String>,
}

impl Roster {
    pub(super) fn leader(&self, shard: &str) -> Option<&Arc<Peer>> {
        self.peers.get(&self.leases.get(shard)?.0)
    }

    /// The replicas that hold no lease.
    pub fn standbys(&self) -> impl Iterator<Item = &Arc<Peer>> {
        let is_standby = |id: &String| self.leases.values().all(|(holder, _)| holder != id);
        self.peers.iter().filter(move |(id, _)| is_standby(id)).map(|(_, peer)| peer)
    }
}

/// This replica's view of all replicas and shards. It is kept when the process changes from standby to leader.
pub struct Fleet {
    /// The secret that other replicas present to this one.
    pub token: String,
    /// The configured durability mode.
    pub durability: &'static str,
    pub shared: Arc<dyn SharedState>,
    placement: watch::Sender<Arc<ShardPlacement>>,
    pub(super) roster: watch::Sender<Arc<Roster>>,
}

impl Fleet {
    pub fn new(
        placement: ShardPlacement,
        durability: &'static str,
        shared: Arc<dyn SharedState>,
    ) -> io::Result<Self> {
        let roster = Roster { error: Some("not connected yet".into()), ..Roster::default() };
        let (placement, roster) =
            (watch::Sender::new(placement.into()), watch::Sender::new(roster.into()));
        Ok(Self { token: random_hex::<32>()?, durability, shared, placement, roster })
    }

    pub fn placement(&self) -> Arc<ShardPlacement> {
        self.placement.borrow().clone()
    }

    pub fn set_placement(&self, placement: ShardPlacement) {
        self.placement.send_replace(placement.into());
    }

    pub fn roster(&self) -> Arc<Roster> {
        self.roster.borrow().clone()
    }

    pub fn set_roster(&self, roster: Roster) {
        self.roster.send_replace(roster.into());
    }

    /// Fails while the database is unreachable. The cause is left to the log, because the caller may be anonymous.
    pub(crate) fn require_database(&self) -> Result<(), Refusal> {
        match self.roster().error {
            Some(_) => Err(Refusal::Unavailable(
                "The database is unavailable. See quorate's log for the cause.".into(),
            )),
            None => Ok(()),
        }
    }

    /// Fails while the database cannot be written, or no shard has a leader. It succeeds if only some shards lack a
    /// leader, because the others still need their alerts.
    pub(crate) fn require_leader(&self) -> Result<(), Refusal> {
        self.require_database()?;
        let roster = self.roster();
        let problem = if roster.durability_error.is_some() {
            "The database does not provide the configured durability"
        } else if self.placement().shards().all(|shard| roster.leader(shard).is_none()) {
            "No replica leads"
        } else {
            return Ok(());
        };
        Err(Refusal::Unavailable(format!(
            "{problem}, so nothing is repaired. Run `quorate replicas` for details."
        )))
    }

    pub(super) fn leader(&self, shard: &str) -> Result<Arc<Peer>, Refusal> {
        if let Some(leader) = self.roster().leader(shard) {
            return Ok(leader.clone());
        }
        self.require_database()?;
        Err(Refusal::Unavailable(format!(
            "Shard {shard} has no leader. Try again in 20s, or run `quorate replicas` to check for a standby."
        )))
    }
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet").field("roster", &self.roster()).finish_non_exhaustive()
    }
}

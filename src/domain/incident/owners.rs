//! Finds the cluster whose `match` an alert's labels satisfy.
//!
//! Clusters are indexed by one required label value, so the cost of an alert does not depend on the number of clusters.
//! Those with only patterns and negations are tried one by one. The result is the same as trying all clusters.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    alert::labels::{Labels, Matchers},
    base::id::ClusterName,
};

/// The shipped alert that comes from quorate's own metrics and starts a repair. Its `cluster` label is a name in the
/// inventory, and it lacks the labels of that cluster's targets.
pub(crate) const RENEWAL_ALERT: &str = "etcdCertificateRenewalDue";

/// The result of matching an alert to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Exactly this cluster matches.
    Cluster(ClusterName),
    /// None matches.
    Unmatched,
    /// Several match: refused, so that nothing is repaired by mistake.
    Ambiguous(Vec<ClusterName>),
}

/// An index of the inventory's clusters by their label matchers.
#[derive(Debug)]
pub struct ClusterMatcherIndex {
    clusters: Vec<(ClusterName, Matchers)>,
    /// The entries of a hash table from a label to the clusters that require it, sorted by bucket. Each entry is the
    /// hash of a label's name and value, and the cluster's position in `clusters`.
    by_label: Vec<(u64, u32)>,
    /// The start of each bucket in `by_label`, then the end of the last. The number of buckets is a power of two.
    starts: Vec<u32>,
    /// The positions of the clusters without an equality matcher.
    unindexed: Vec<u32>,
    /// The distinct sets of labels that clusters require an alert to have.
    required: BTreeSet<Vec<String>>,
}

impl ClusterMatcherIndex {
    /// Builds the index. Each cluster is indexed under the required label value that the fewest others share.
    pub fn new(clusters: impl IntoIterator<Item = (ClusterName, Matchers)>) -> Self {
        let clusters: Vec<_> = clusters.into_iter().collect();
        let mut clusters_per_label: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for label in clusters.iter().flat_map(|(_, matches)| matches.equalities()) {
            *clusters_per_label.entry(label).or_default() += 1;
        }
        let (mut by_label, mut unindexed) = (Vec::with_capacity(clusters.len()), Vec::new());
        for (position, (_, matches)) in (0..).zip(&clusters) {
            let rarest = matches.equalities().min_by_key(|label| clusters_per_label.get(label));
            match rarest {
                Some((name, value)) => by_label.push((hash_label(name, value), position)),
                None => unindexed.push(position),
            }
        }
        let buckets = (by_label.len() * 2).next_power_of_two();
        by_label.sort_unstable_by_key(|(hash, position)| (bucket_index(*hash, buckets), *position));
        let mut starts = vec![0; buckets + 1];
        for (hash, _) in &by_label {
            starts[bucket_index(*hash, buckets) + 1] += 1;
        }
        for bucket in 1..starts.len() {
            starts[bucket] += starts[bucket - 1];
        }
        let required = clusters.iter().map(|(_, matches)| {
            matches.names().filter(|name| !matches.allows(name, "")).map(str::to_owned).collect()
        });
        let required = required.collect();
        Self { clusters, by_label, starts, unindexed, required }
    }

    /// The missing labels that keep an alert from matching any cluster. Empty if it has all labels that some cluster
    /// requires.
    pub fn missing_labels(&self, labels: &Labels) -> BTreeSet<&str> {
        let is_missing = |name: &&String| labels.get(name).is_empty();
        if self.required.iter().any(|names| !names.iter().any(|name| is_missing(&name))) {
            return BTreeSet::new();
        }
        self.required.iter().flatten().filter(is_missing).map(String::as_str).collect()
    }

    /// The clusters' names, in their original order.
    pub fn cluster_names(&self) -> impl Iterator<Item = &ClusterName> {
        self.clusters.iter().map(|(name, _)| name)
    }

    /// The position of the matching cluster, if exactly one matches.
    pub fn owner_position(&self, labels: &Labels) -> Option<usize> {
        let mut hits = self.matching_positions(labels);
        hits.next().filter(|_| hits.next().is_none())
    }

    /// The cluster that owns these labels, or why none does.
    pub fn owner(&self, labels: &Labels) -> Owner {
        let mut positions: Vec<usize> = self.matching_positions(labels).collect();
        positions.sort_unstable();
        let mut names = positions.iter().map(|position| self.clusters[*position].0.clone());
        match positions.len() {
            0 => Owner::Unmatched,
            1 => names.next().map_or(Owner::Unmatched, Owner::Cluster),
            _ => Owner::Ambiguous(names.collect()),
        }
    }

    /// The cluster that quorate's own alert names, or else those whose `match` the labels satisfy, in no order.
    fn matching_positions<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = usize> + 'a {
        let position = || self.cluster_names().position(|it| it.as_str() == labels.get("cluster"));
        let named = (labels.get("alertname") == RENEWAL_ALERT).then(position).flatten();
        let buckets = self.starts.len() - 1;
        let indexed = labels.iter().flat_map(move |(name, value)| {
            let hash = hash_label(name, value);
            let bucket = bucket_index(hash, buckets);
            let bucket_range = self.starts[bucket] as usize..self.starts[bucket + 1] as usize;
            self.by_label[bucket_range].iter().filter(move |(entry_hash, _)| *entry_hash == hash)
        });
        let candidates = indexed.map(|(_, index)| *index).chain(self.unindexed.iter().copied());
        let candidates = candidates.map(|index| index as usize);
        let matched = candidates
            .filter(move |index| named.is_none() && self.clusters[*index].1.matches(labels));
        named.into_iter().chain(matched)
    }
}

/// The FNV-1a hash of a label's name and value. Collisions are harmless, because each cluster that the index finds is
/// then checked against its matchers.
fn hash_label(name: &str, value: &str) -> u64 {
    let bytes = name.bytes().chain([0xff]).chain(value.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[expect(clippy::cast_possible_truncation, reason = "only the low bits count")]
fn bucket_index(hash: u64, buckets: usize) -> usize {
    hash as usize & (buckets - 1)
}

#[cfg(test)]
mod tests;

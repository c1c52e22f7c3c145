//! Remembers the voters and revisions from linearizable reads.
//!
//! A read that began at time `t` and returned revision `r` proves that `r` contains every write acknowledged before
//! `t`. `recovery::loss` uses this for the start of the loss window.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    checkpoint::HistoryHashes,
    evidence::{
        Epoch, LastKnownState, ListedMember, PeakWriteRate, ProbeConfigHashes, QuorumRead,
        RetainedReadings,
    },
    source_history::{MemberSourceTrust, SourceTrust, Volume},
};
use crate::{
    base::{
        id::{EtcdId, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::{
        recovery::write_cutoff::{ObservationGaps, WriteCutoff},
        verdict::is_same_history,
    },
    inventory::Member,
};

/// Controls how the stored history of linearizable reads is thinned out. A read is dropped once the time between its
/// two neighbours is at most its age divided by this number. This widens the reported period of possible data loss by
/// at most that fraction, and keeps a year of reads to a few hundred entries.
const READ_THINNING_DIVISOR: u32 = 8;
/// The longest interval between two reads from which a write rate is estimated.
const RATE_SAMPLE_GAP_MAX: Duration = Duration::from_mins(1);
/// The most former members that `LastKnownState::given_up` remembers: enough for six rebuilds of five members.
const GIVEN_UP_MEMBERS_MAX: usize = 32;

impl LastKnownState {
    /// Raises the revision of a read that the stored read has overtaken.
    ///
    /// A run's probe can overlap the cell's, and finish later with an older read. Under a writing client its revision is
    /// then lower, which would look like a cluster that has lost data. A read that began afterwards is left unchanged.
    pub(crate) fn update_overtaken_read(&self, read: &mut QuorumRead) {
        if read.began < self.at && read.cluster_id == self.voters.cluster_id {
            read.revision = read.revision.max(self.voters.revision);
        }
    }

    /// Updates the stored state with a linearizable read and its member list.
    ///
    /// `known` comes from `Judgement::readings_to_retain`, and `recoveries` is the number of times that quorate has
    /// recovered this cluster. A change of that number or of the cluster ID starts a new epoch.
    ///
    /// Unless there was a recovery, the previous state is returned unchanged if the read is older than it or does not
    /// continue its history. A lower revision, for example, comes from members that lost their data.
    #[must_use]
    pub fn from_quorum_read(
        previous: Option<Self>,
        voters: QuorumRead,
        known: RetainedReadings,
        now: Time,
        recoveries: u32,
    ) -> Self {
        let epoch = Epoch { cluster_id: voters.cluster_id, recoveries };
        let recovered = previous.as_ref().is_some_and(|row| row.epoch.recoveries != recoveries);
        let busiest = previous.as_ref().map_or_default(|row| row.peak_rate);
        let former = previous.as_ref().map_or_default(|row| row.former_member_volumes(&voters));
        let replaced = previous.as_ref().and_then(|row| {
            Some(row.epoch.cluster_id).filter(|id| *id != epoch.cluster_id).or(row.replaced)
        });
        let (revision, began) = (voters.revision, voters.began);
        let mut row = Self {
            epoch,
            voters,
            at: now,
            reads: Vec::new(),
            highest: revision,
            learners: SmallMap::default(),
            peak_rate: busiest,
            write_cutoff: None,
            marks: known.marks,
            versions: known.versions,
            source_trust: SmallMap::default(),
            clients: known.clients,
            forces: known.forces,
            former_volumes: former,
            replaced,
            is_rebuilt: previous
                .as_ref()
                .is_some_and(|row| row.is_rebuilt && row.epoch.cluster_id == epoch.cluster_id),
            given_up: Vec::new(),
            peer_url_mismatches: Vec::new(),
            other_history: None,
            checkpoint: None,
            rolled_back: Vec::new(),
            absent: known.absent,
            config_hashes: Arc::default(),
            timing: ObservationGaps::default(),
        };
        if let Some(before) = previous.filter(|_| !recovered) {
            if now < before.at || !is_same_history(&row.voters, Some(&before)) {
                return before;
            }
            if before.epoch == epoch {
                row.carry_over_from(before);
            }
        }
        for (name, trust) in known.source_trust {
            row.source_trust
                .get_or_insert_with(name, MemberSourceTrust::default)
                .merge_later(trust);
        }
        row.source_trust.retain(|name, _| row.voters.members.contains_key(name));
        row.marks.retain(|name, _| row.voters.members.contains_key(name));
        row.versions.retain(|name, _| row.voters.members.contains_key(name));
        row.clients.retain(|name, _| row.voters.members.contains_key(name));
        row.forces.retain(|name, _| row.voters.members.contains_key(name));
        row.former_volumes.retain(|name, _| {
            !row.source_trust.get(name).is_some_and(MemberSourceTrust::is_data_source_trusted)
        });
        row.record_read(began, revision);
        row
    }

    /// Takes the new checkpoint from a trusted probe's hashes, or else notes that the stored one is still the latest.
    #[must_use]
    pub(crate) fn with_checkpoint(mut self, hashes: Option<&HistoryHashes>) -> Self {
        let latest = hashes.map(|it| Box::new(it.latest.clone()));
        let is_current = |revision| revision == self.voters.revision;
        self.checkpoint = latest.filter(|it| is_current(it.hash.revision)).or(self.checkpoint);
        if let Some(checkpoint) = self.checkpoint.as_mut().filter(|it| is_current(it.hash.revision))
        {
            checkpoint.at = self.at;
        }
        self
    }

    /// The ID of the previous cluster, if a run of this server replaced it.
    pub fn rebuilt_from(&self) -> Option<EtcdId> {
        self.replaced.filter(|_| self.is_rebuilt)
    }

    /// The former members whose data is no longer needed: those in `given_up`, plus those that the `later` read no
    /// longer lists. If a majority of the voters has left, they may hold writes that no other member has. Each is then
    /// added only if `is_meant` says that its loss was intended.
    pub fn given_up_members_after(
        &self,
        later: &QuorumRead,
        is_meant: impl Fn(&MemberName, EtcdId) -> bool,
    ) -> Vec<(EtcdId, EtcdId)> {
        let (then, cluster) = (&self.voters, self.voters.cluster_id);
        let has_left = |one: &ListedMember| {
            later.cluster_id != cluster || later.members.values().all(|now| now.id != one.id)
        };
        let are_few =
            then.voters().filter(|(_, one)| has_left(one)).count() <= then.voters().count() / 2;
        let left = then.members.iter().filter(|(_, one)| has_left(one));
        let left = left.filter(|(name, one)| are_few || is_meant(name, one.id));
        let mut all = self.given_up.clone();
        all.extend(left.map(|(_, one)| (cluster, one.id)));
        all.drain(..all.len().saturating_sub(GIVEN_UP_MEMBERS_MAX));
        all
    }

    /// Whether this state differs from `earlier` in a way that must be stored at once, such as a change of members.
    /// Values that change in normal operation, such as revisions and times, are ignored.
    pub fn differs_beyond_progress(&self, earlier: &Self) -> bool {
        let Self {
            epoch,
            voters,
            at: _,
            reads: _,
            highest: _,
            learners: _,
            peak_rate: _,
            write_cutoff: ended,
            marks,
            versions,
            source_trust,
            clients: _,
            forces,
            former_volumes: _,
            replaced: _,
            is_rebuilt: _,
            given_up: _,
            other_history: other,
            checkpoint,
            rolled_back,
            absent,
            peer_url_mismatches: spelled,
            config_hashes: _,
            timing,
        } = self;
        // The write cutoff is the time since which no majority could write. Until it is final, it advances with each
        // probe, so ignore its time.
        let end =
            |ended: &Option<WriteCutoff>| ended.as_ref().map(|end| end.is_final.then_some(end.at));
        *epoch != earlier.epoch
            || *timing != earlier.timing
            || *absent != earlier.absent
            || *spelled != earlier.peer_url_mismatches
            || *rolled_back != earlier.rolled_back
            || *other != earlier.other_history
            || checkpoint.as_ref().map(|it| it.hash)
                != earlier.checkpoint.as_ref().map(|it| it.hash)
            || voters.members != earlier.voters.members
            || end(ended) != end(&earlier.write_cutoff)
            || *marks != earlier.marks
            || *versions != earlier.versions
            || *source_trust != earlier.source_trust
            || *forces != earlier.forces
    }

    /// Whether a member's revision was seen to go backwards on the same directory.
    pub fn has_revision_regressed(&self, member: &MemberName) -> bool {
        self.voters.members.get(member).is_some_and(|one| self.rolled_back.contains(&one.id))
    }

    /// Whether a member's ID was seen among the voters of a cluster with a different history.
    pub fn was_in_foreign_cluster(&self, member: &MemberName) -> bool {
        let both = self.other_history.as_ref().zip(self.voters.members.get(member));
        both.is_some_and(|(other, listed)| other.voters.contains(&listed.id))
    }

    /// Returns `former_volumes` extended by the volumes of members that `voters` no longer lists, or lists under a new ID.
    fn former_member_volumes(&self, voters: &QuorumRead) -> SmallMap<MemberName, Vec<Volume>> {
        let id = |set: &QuorumRead, name| set.members.get(name).map(|listed| listed.id);
        let mut places = self.former_volumes.clone();
        for (name, known) in &self.source_trust {
            if let Some(SourceTrust::Earned { reading, .. }) = &known.data
                && id(&self.voters, name) != id(voters, name)
            {
                places.insert(name.clone(), reading.clone());
            }
        }
        places
    }

    /// The member ID and inventory peer URL of each entry that etcd lists under a different URL.
    pub fn peer_url_mismatches(&self, inventory: &[Member]) -> Vec<(EtcdId, String)> {
        let other = |entry: &Member| {
            let listed = self
                .voters
                .members
                .get(&entry.name)
                .filter(|it| !has_same_peer_address(it, entry))?;
            Some((listed.id, entry.peer.clone()))
        };
        inventory.iter().filter_map(other).collect()
    }

    /// Whether an inventory entry has got a new host and peer URL since the member list was read. Until the next read,
    /// its name refers both to the old member and to the new location.
    pub fn has_entry_moved(&self, entry: &Member) -> bool {
        let is_as_then = |listed: &ListedMember| {
            has_same_peer_address(listed, entry)
                || self
                    .peer_url_mismatches
                    .iter()
                    .any(|(id, peer)| *id == listed.id && *peer == entry.peer)
        };
        self.source_trust.get(&entry.name).is_none()
            && self.voters.members.get(&entry.name).is_some_and(|listed| !is_as_then(listed))
    }

    /// Renames the stored members to match the inventory, by peer URL.
    ///
    /// Otherwise an entry that is added or renamed during an outage would stay unknown until the cluster has a leader.
    /// An entry whose probe configuration (its hash in `config_hashes`) is unchanged keeps its member even if the URLs differ,
    /// because that member was already identified by the ID that it reported to a probe.
    pub fn rename_to_match_inventory(
        &mut self,
        inventory: &[Member],
        config_hashes: &ProbeConfigHashes,
    ) {
        let named = |(old, listed): (&MemberName, &ListedMember)| {
            let is_kept = super::source_config::is_same_host(
                config_hashes.get(old),
                self.config_hashes.get(old),
            );
            let found = inventory
                .iter()
                .find(|entry| has_same_peer_address(listed, entry))
                .filter(|_| !is_kept);
            (old.clone(), found.map_or(old, |one| &one.name).clone())
        };
        let new: BTreeMap<MemberName, MemberName> = self.voters.members.iter().map(named).collect();
        let distinct: BTreeSet<&MemberName> = new.values().collect();
        if distinct.len() < new.len() || new.iter().all(|(old, new)| old == new) {
            return; // Nothing to rename, or two members would get the same name.
        }
        let Self {
            epoch: _,
            voters,
            at: _,
            reads: _,
            highest: _,
            learners,
            peak_rate: _,
            write_cutoff: ended,
            marks,
            versions,
            source_trust,
            clients,
            forces,
            former_volumes: former,
            replaced: _,
            is_rebuilt: _,
            given_up: _,
            other_history: _,
            checkpoint: _,
            rolled_back: _,
            absent: _,
            peer_url_mismatches: _,
            config_hashes,
            timing: _,
        } = self;
        rename_keys(Arc::make_mut(&mut voters.members), &new);
        rename_keys(learners, &new);
        rename_keys(marks, &new);
        rename_keys(versions, &new);
        rename_keys(source_trust, &new);
        rename_keys(clients, &new);
        rename_keys(forces, &new);
        rename_keys(former, &new);
        rename_keys(Arc::make_mut(config_hashes), &new);
        let mut others = vec![&mut voters.from];
        if let Some(WriteCutoff { closed, elections, .. }) = ended {
            rename_keys(elections, &new);
            others.extend(closed);
        }
        for name in others {
            if let Some(new) = new.get(name) {
                name.clone_from(new);
            }
        }
    }

    /// Carries over what the previous state of this epoch has and the new read lacks.
    fn carry_over_from(&mut self, before: Self) {
        let (then, now) = (&before.voters, &self.voters);
        let same_id = |name: &MemberName| {
            let id = |set: &QuorumRead| set.members.get(name).map(|listed| listed.id);
            id(then).is_some() && id(then) == id(now)
        };
        // `other` records a cluster that was seen with a different history. If it had this cluster's own IDs, only the
        // WAL directories tell the two apart. So forget it only once a trusted probe has identified those of most
        // voters.
        let is_cleared = self.marks.len() > now.voters().count() / 2;
        let other = before
            .other_history
            .clone()
            .filter(|other| !is_cleared || **other != then.cluster_identity());
        fill_missing_entries(&mut self.marks, &before.marks, same_id);
        fill_missing_entries(&mut self.versions, &before.versions, same_id);
        fill_missing_entries(&mut self.clients, &before.clients, same_id);
        fill_missing_entries(&mut self.forces, &before.forces, same_id);
        let source_trust = before.source_trust.iter().filter(|(name, _)| same_id(name));
        self.source_trust =
            source_trust.map(|(name, trust)| (name.clone(), trust.clone())).collect();
        let written = now.revision.saturating_sub(then.revision);
        // From the start of the previous read to the end of this one.
        let span = self.at.since(then.began);
        if span <= RATE_SAMPLE_GAP_MAX && before.timing.is_measured_since(then.began) {
            self.peak_rate = self.peak_rate.with_sample(u64::try_from(written).unwrap_or(0), span);
        }
        self.highest = self.highest.max(before.highest);
        self.checkpoint = before.checkpoint;
        (self.reads, self.other_history, self.timing) = (before.reads, other, before.timing);
    }

    /// Appends a linearizable read to the history and thins out older ones. Of several reads with the same revision
    /// only the latest is kept, because it gives the shortest period of possible data loss.
    fn record_read(&mut self, began: Time, revision: i64) {
        self.reads.retain(|(_, found)| *found < revision);
        self.reads.push((began, revision));
        let mut index = 1;
        while index + 1 < self.reads.len() {
            let gap = self.reads[index + 1].0.since(self.reads[index - 1].0);
            if gap <= began.since(self.reads[index].0) / READ_THINNING_DIVISOR {
                self.reads.remove(index);
            } else {
                index += 1;
            }
        }
    }
}

/// Copies the entries that `now` lacks from `before`, for members that pass `is_same`.
fn fill_missing_entries<T: Clone>(
    now: &mut SmallMap<MemberName, T>,
    before: &SmallMap<MemberName, T>,
    is_same: impl Fn(&MemberName) -> bool,
) {
    for (name, known) in before.iter().filter(|(name, _)| is_same(name)) {
        now.get_or_insert_with(name.clone(), || known.clone());
    }
}

pub(super) fn has_same_peer_address(listed: &ListedMember, entry: &Member) -> bool {
    listed.peer_urls.iter().any(|url| host_and_port(url) == host_and_port(&entry.peer))
}

/// Host and port of a URL.
fn host_and_port(url: &str) -> String {
    let (_, place) = url.split_once("://").unwrap_or(("", url));
    place.trim_end_matches('/').to_ascii_lowercase()
}

fn rename_keys<V>(map: &mut SmallMap<MemberName, V>, new: &BTreeMap<MemberName, MemberName>) {
    let rows = std::mem::take(map).into_iter();
    *map = rows.map(|(name, value)| (new.get(&name).cloned().unwrap_or(name), value)).collect();
}

impl PeakWriteRate {
    /// Updates the peak with `written` revisions in `span`.
    fn with_sample(self, written: u64, span: Duration) -> Self {
        let evenly = written.div_ceil(covering_seconds(span));
        Self {
            mean_per_second: self.mean_per_second.max(evenly),
            at_once: self.at_once.max(written),
        }
    }
}

/// How many whole seconds cover a span with both its ends.
pub(in crate::etcd) fn covering_seconds(span: Duration) -> u64 {
    span.as_secs().saturating_add(1)
}

#[cfg(test)]
mod tests;

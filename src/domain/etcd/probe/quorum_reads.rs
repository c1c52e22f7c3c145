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
    /// A run's probe can overlap the cell's, and finish later with an older read. Under a writing client its revision
    /// is then lower, which would look like a cluster that has lost data. A read that began afterwards is left
    /// unchanged.
    pub(crate) fn update_overtaken_read(&self, read: &mut QuorumRead) {
        if read.began < self.at && read.cluster_id == self.quorum_read.cluster_id {
            read.revision = read.revision.max(self.quorum_read.revision);
        }
    }

    /// Updates the stored state with a linearizable read and its member list.
    ///
    /// `retained` comes from `Judgement::readings_to_retain`, and `recoveries` is the number of times that quorate has
    /// recovered this cluster. A change of that number or of the cluster ID starts a new epoch.
    ///
    /// Unless there was a recovery, the previous state is returned unchanged if the read is older than it or does not
    /// continue its history. A lower revision, for example, comes from members that lost their data.
    #[must_use]
    pub fn from_quorum_read(
        previous: Option<Self>,
        read: QuorumRead,
        retained: RetainedReadings,
        now: Time,
        recoveries: u32,
    ) -> Self {
        let epoch = Epoch { cluster_id: read.cluster_id, recoveries };
        let recovered = previous.as_ref().is_some_and(|state| state.epoch.recoveries != recoveries);
        let peak_rate = previous.as_ref().map_or_default(|state| state.peak_rate);
        let former_volumes =
            previous.as_ref().map_or_default(|state| state.former_member_volumes(&read));
        let replaced = previous.as_ref().and_then(|state| {
            Some(state.epoch.cluster_id)
                .filter(|id| *id != epoch.cluster_id)
                .or(state.previous_cluster_id)
        });
        let (revision, began) = (read.revision, read.began);
        let mut state = Self {
            epoch,
            quorum_read: read,
            at: now,
            reads: Vec::new(),
            highest_revision: revision,
            learner_revisions: SmallMap::default(),
            peak_rate,
            write_cutoff: None,
            wal_identities: retained.wal_identities,
            versions: retained.versions,
            source_trust: SmallMap::default(),
            clients: retained.clients,
            force_flag_sources: retained.force_flag_sources,
            former_volumes,
            previous_cluster_id: replaced,
            is_rebuilt: previous.as_ref().is_some_and(|state| {
                state.is_rebuilt && state.epoch.cluster_id == epoch.cluster_id
            }),
            given_up: Vec::new(),
            peer_url_mismatches: Vec::new(),
            other_history: None,
            checkpoint: None,
            rolled_back: Vec::new(),
            non_following_voters: retained.non_following_voters,
            config_hashes: Arc::default(),
            observation_gaps: ObservationGaps::default(),
        };
        if let Some(before) = previous.filter(|_| !recovered) {
            if now < before.at || !is_same_history(&state.quorum_read, Some(&before)) {
                return before;
            }
            if before.epoch == epoch {
                state.carry_over_from(before);
            }
        }
        for (name, trust) in retained.source_trust {
            state
                .source_trust
                .get_or_insert_with(name, MemberSourceTrust::default)
                .merge_later(trust);
        }
        state.source_trust.retain(|name, _| state.quorum_read.members.contains_key(name));
        state.wal_identities.retain(|name, _| state.quorum_read.members.contains_key(name));
        state.versions.retain(|name, _| state.quorum_read.members.contains_key(name));
        state.clients.retain(|name, _| state.quorum_read.members.contains_key(name));
        state.force_flag_sources.retain(|name, _| state.quorum_read.members.contains_key(name));
        state.former_volumes.retain(|name, _| {
            !state.source_trust.get(name).is_some_and(MemberSourceTrust::is_data_source_trusted)
        });
        state.record_read(began, revision);
        state
    }

    /// Takes the new checkpoint from a trusted probe's hashes, or else notes that the stored one is still the latest.
    #[must_use]
    pub(crate) fn with_checkpoint(mut self, hashes: Option<&HistoryHashes>) -> Self {
        let latest = hashes.map(|it| Box::new(it.latest.clone()));
        let is_current = |revision| revision == self.quorum_read.revision;
        self.checkpoint = latest.filter(|it| is_current(it.hash.revision)).or(self.checkpoint);
        if let Some(checkpoint) = self.checkpoint.as_mut().filter(|it| is_current(it.hash.revision))
        {
            checkpoint.at = self.at;
        }
        self
    }

    /// The ID of the previous cluster, if a run of this server replaced it.
    pub fn rebuilt_from(&self) -> Option<EtcdId> {
        self.previous_cluster_id.filter(|_| self.is_rebuilt)
    }

    /// The former members whose data is no longer needed: those in `given_up`, plus those that the `later` read no
    /// longer lists. If a majority of the voters has left, they may hold writes that no other member has. Each is then
    /// added only if `is_loss_intended` is true for it.
    pub fn given_up_members_after(
        &self,
        later: &QuorumRead,
        is_loss_intended: impl Fn(&MemberName, EtcdId) -> bool,
    ) -> Vec<(EtcdId, EtcdId)> {
        let (earlier, cluster_id) = (&self.quorum_read, self.quorum_read.cluster_id);
        let has_left = |member: &ListedMember| {
            later.cluster_id != cluster_id
                || later.members.values().all(|listed| listed.id != member.id)
        };
        let is_at_most_half = earlier.voters().filter(|(_, member)| has_left(member)).count()
            <= earlier.voters().count() / 2;
        let departed = earlier.members.iter().filter(|(_, member)| has_left(member));
        let departed =
            departed.filter(|(name, member)| is_at_most_half || is_loss_intended(name, member.id));
        let mut given_up = self.given_up.clone();
        given_up.extend(departed.map(|(_, member)| (cluster_id, member.id)));
        given_up.drain(..given_up.len().saturating_sub(GIVEN_UP_MEMBERS_MAX));
        given_up
    }

    /// Whether this state differs from `earlier` in a way that must be stored at once, such as a change of members.
    /// Values that change in normal operation, such as revisions and times, are ignored.
    pub fn differs_beyond_progress(&self, earlier: &Self) -> bool {
        let Self {
            epoch,
            quorum_read: voters,
            at: _,
            reads: _,
            highest_revision: _,
            learner_revisions: _,
            peak_rate: _,
            write_cutoff,
            wal_identities: marks,
            versions,
            source_trust,
            clients: _,
            force_flag_sources: forces,
            former_volumes: _,
            previous_cluster_id: _,
            is_rebuilt: _,
            given_up: _,
            other_history,
            checkpoint,
            rolled_back,
            non_following_voters: absent,
            peer_url_mismatches,
            config_hashes: _,
            observation_gaps: timing,
        } = self;
        // The write cutoff is the time since which no majority could write. Until it is final, it advances with each
        // probe, so ignore its time.
        let final_cutoff_time = |write_cutoff: &Option<WriteCutoff>| {
            write_cutoff.as_ref().map(|cutoff| cutoff.is_final.then_some(cutoff.at))
        };
        *epoch != earlier.epoch
            || *timing != earlier.observation_gaps
            || *absent != earlier.non_following_voters
            || *peer_url_mismatches != earlier.peer_url_mismatches
            || *rolled_back != earlier.rolled_back
            || *other_history != earlier.other_history
            || checkpoint.as_ref().map(|it| it.hash)
                != earlier.checkpoint.as_ref().map(|it| it.hash)
            || voters.members != earlier.quorum_read.members
            || final_cutoff_time(write_cutoff) != final_cutoff_time(&earlier.write_cutoff)
            || *marks != earlier.wal_identities
            || *versions != earlier.versions
            || *source_trust != earlier.source_trust
            || *forces != earlier.force_flag_sources
    }

    /// Whether a member's revision was seen to go backwards on the same directory.
    pub fn has_revision_regressed(&self, member: &MemberName) -> bool {
        self.quorum_read
            .members
            .get(member)
            .is_some_and(|listed| self.rolled_back.contains(&listed.id))
    }

    /// Whether a member's ID was seen among the voters of a cluster with a different history.
    pub fn was_in_foreign_cluster(&self, member: &MemberName) -> bool {
        let both = self.other_history.as_ref().zip(self.quorum_read.members.get(member));
        both.is_some_and(|(other, listed)| other.voters.contains(&listed.id))
    }

    /// Returns `former_volumes` extended by the volumes of members that `later` no longer lists, or lists under a new
    /// ID.
    fn former_member_volumes(&self, later: &QuorumRead) -> SmallMap<MemberName, Vec<Volume>> {
        let id = |read: &QuorumRead, name| read.members.get(name).map(|listed| listed.id);
        let mut volumes = self.former_volumes.clone();
        for (name, trust) in &self.source_trust {
            if let Some(SourceTrust::Trusted { reading, .. }) = &trust.data
                && id(&self.quorum_read, name) != id(later, name)
            {
                volumes.insert(name.clone(), reading.clone());
            }
        }
        volumes
    }

    /// The member ID and inventory peer URL of each entry that etcd lists under a different URL.
    pub fn peer_url_mismatches(&self, inventory: &[Member]) -> Vec<(EtcdId, String)> {
        let mismatch = |entry: &Member| {
            let listed = self
                .quorum_read
                .members
                .get(&entry.name)
                .filter(|it| !has_same_peer_address(it, entry))?;
            Some((listed.id, entry.peer.clone()))
        };
        inventory.iter().filter_map(mismatch).collect()
    }

    /// Whether an inventory entry has got a new host and peer URL since the member list was read. Until the next read,
    /// its name refers both to the old member and to the new location.
    pub fn has_entry_moved(&self, entry: &Member) -> bool {
        let is_address_unchanged = |listed: &ListedMember| {
            has_same_peer_address(listed, entry)
                || self
                    .peer_url_mismatches
                    .iter()
                    .any(|(id, peer)| *id == listed.id && *peer == entry.peer)
        };
        self.source_trust.get(&entry.name).is_none()
            && self
                .quorum_read
                .members
                .get(&entry.name)
                .is_some_and(|listed| !is_address_unchanged(listed))
    }

    /// Renames the stored members to match the inventory, by peer URL.
    ///
    /// Otherwise an entry that is added or renamed during an outage would stay unknown until the cluster has a leader.
    /// An entry whose probe configuration (its hash in `config_hashes`) is unchanged keeps its member even if the URLs
    /// differ, because that member was already identified by the ID that it reported to a probe.
    pub fn rename_to_match_inventory(
        &mut self,
        inventory: &[Member],
        config_hashes: &ProbeConfigHashes,
    ) {
        let old_and_new_name = |(old, listed): (&MemberName, &ListedMember)| {
            let is_config_unchanged = super::source_config::is_same_host(
                config_hashes.get(old),
                self.config_hashes.get(old),
            );
            let found = inventory
                .iter()
                .find(|entry| has_same_peer_address(listed, entry))
                .filter(|_| !is_config_unchanged);
            (old.clone(), found.map_or(old, |entry| &entry.name).clone())
        };
        let new: BTreeMap<MemberName, MemberName> =
            self.quorum_read.members.iter().map(old_and_new_name).collect();
        let distinct: BTreeSet<&MemberName> = new.values().collect();
        if distinct.len() < new.len() || new.iter().all(|(old, new)| old == new) {
            return; // Nothing to rename, or two members would get the same name.
        }
        let Self {
            epoch: _,
            quorum_read: voters,
            at: _,
            reads: _,
            highest_revision: _,
            learner_revisions: learners,
            peak_rate: _,
            write_cutoff,
            wal_identities: marks,
            versions,
            source_trust,
            clients,
            force_flag_sources: forces,
            former_volumes,
            previous_cluster_id: _,
            is_rebuilt: _,
            given_up: _,
            other_history: _,
            checkpoint: _,
            rolled_back: _,
            non_following_voters: _,
            peer_url_mismatches: _,
            config_hashes,
            observation_gaps: _,
        } = self;
        rename_keys(Arc::make_mut(&mut voters.members), &new);
        rename_keys(learners, &new);
        rename_keys(marks, &new);
        rename_keys(versions, &new);
        rename_keys(source_trust, &new);
        rename_keys(clients, &new);
        rename_keys(forces, &new);
        rename_keys(former_volumes, &new);
        rename_keys(Arc::make_mut(config_hashes), &new);
        let mut other_names = vec![&mut voters.from];
        if let Some(WriteCutoff { non_writing_voters: closed, leader_changes: elections, .. }) =
            write_cutoff
        {
            rename_keys(elections, &new);
            other_names.extend(closed);
        }
        for name in other_names {
            if let Some(new) = new.get(name) {
                name.clone_from(new);
            }
        }
    }

    /// Carries over what the previous state of this epoch has and the new read lacks.
    fn carry_over_from(&mut self, before: Self) {
        let (old_read, new_read) = (&before.quorum_read, &self.quorum_read);
        let same_id = |name: &MemberName| {
            let id = |read: &QuorumRead| read.members.get(name).map(|listed| listed.id);
            id(old_read).is_some() && id(old_read) == id(new_read)
        };
        // `other_history` records a cluster that was seen with a different history. If it had this cluster's own IDs,
        // only the WAL directories tell the two apart. So forget it only once a trusted probe has identified those of
        // most voters.
        let are_most_wals_known = self.wal_identities.len() > new_read.voters().count() / 2;
        let other_history = before.other_history.clone().filter(|other_history| {
            !are_most_wals_known || **other_history != old_read.cluster_identity()
        });
        fill_missing_entries(&mut self.wal_identities, &before.wal_identities, same_id);
        fill_missing_entries(&mut self.versions, &before.versions, same_id);
        fill_missing_entries(&mut self.clients, &before.clients, same_id);
        fill_missing_entries(&mut self.force_flag_sources, &before.force_flag_sources, same_id);
        let source_trust = before.source_trust.iter().filter(|(name, _)| same_id(name));
        self.source_trust =
            source_trust.map(|(name, trust)| (name.clone(), trust.clone())).collect();
        let written = new_read.revision.saturating_sub(old_read.revision);
        // From the start of the previous read to the end of this one.
        let span = self.at.since(old_read.began);
        if span <= RATE_SAMPLE_GAP_MAX && before.observation_gaps.is_measured_since(old_read.began)
        {
            self.peak_rate = self.peak_rate.with_sample(u64::try_from(written).unwrap_or(0), span);
        }
        self.highest_revision = self.highest_revision.max(before.highest_revision);
        self.checkpoint = before.checkpoint;
        (self.reads, self.other_history, self.observation_gaps) =
            (before.reads, other_history, before.observation_gaps);
    }

    /// Appends a linearizable read to the history and thins out older ones. Of several reads with the same revision
    /// only the latest is kept, because it gives the shortest period of possible data loss.
    fn record_read(&mut self, began: Time, revision: i64) {
        self.reads.retain(|(_, found)| *found < revision);
        self.reads.push((began, revision));
        let mut index = 1;
        while index + 1 < self.reads.len() {
            let time_of = |index: usize| self.reads[index].0;
            let gap = time_of(index + 1).since(time_of(index - 1));
            if gap <= began.since(time_of(index)) / READ_THINNING_DIVISOR {
                self.reads.remove(index);
            } else {
                index += 1;
            }
        }
    }
}

/// Copies what `entries` lacks from `before`, for members that pass `is_same`.
fn fill_missing_entries<T: Clone>(
    entries: &mut SmallMap<MemberName, T>,
    before: &SmallMap<MemberName, T>,
    is_same: impl Fn(&MemberName) -> bool,
) {
    for (name, known) in before.iter().filter(|(name, _)| is_same(name)) {
        entries.get_or_insert_with(name.clone(), || known.clone());
    }
}

pub(super) fn has_same_peer_address(listed: &ListedMember, entry: &Member) -> bool {
    listed.peer_urls.iter().any(|url| host_and_port(url) == host_and_port(&entry.peer))
}

/// Host and port of a URL.
pub(crate) fn host_and_port(url: &str) -> String {
    let (_, address) = url.split_once("://").unwrap_or(("", url));
    address.trim_end_matches('/').to_ascii_lowercase()
}

fn rename_keys<V>(map: &mut SmallMap<MemberName, V>, new_names: &BTreeMap<MemberName, MemberName>) {
    let entries = std::mem::take(map).into_iter();
    *map = entries
        .map(|(name, value)| (new_names.get(&name).cloned().unwrap_or(name), value))
        .collect();
}

impl PeakWriteRate {
    /// Updates the peak with `written` revisions in `span`.
    fn with_sample(self, written: u64, span: Duration) -> Self {
        let mean_per_second = written.div_ceil(covering_seconds(span));
        Self {
            mean_per_second: self.mean_per_second.max(mean_per_second),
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

//! Ranks the survivors that a recovery can start from.
//!
//! The input is the output of `etcd.snapshot` and `etcd.scratch_start`. Candidates must share one history. They are
//! ranked by revision, which is what a recovery keeps, and never by ordinal, term or uncommitted entries. A candidate
//! that cannot be read or compared is skipped and reported. If two have different hashes at the same revision, the
//! choice fails.
//!
//! The caller can add an `observed` argument, which describes the cluster before the outage. `PreOutageState` documents
//! its fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_domain::{
    base::{
        id::{EtcdId, MemberName},
        text,
        time::Time,
    },
    rules::{
        action::{ErrorKind, Failure, string_list},
        expr::Value,
    },
};

/// One member's data, as a candidate for the rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the data")]
pub struct SurvivorCandidate {
    pub member: MemberName,
    pub(crate) id: EtcdId,
    pub(crate) cluster_id: EtcdId,
    pub(crate) revision: i64,
    /// The applied index of a serving member. If a disposable copy of the member's data was read instead, the commit
    /// index in that copy's WAL.
    pub(crate) index: i64,
    pub(crate) term: i64,
    /// Set if the member was read from a disposable copy of its data, and that copy's WAL was read: the index of the
    /// last entry that survived starting the copy with `--force-new-cluster`. Entries that this start added do not
    /// count.
    pub(crate) committed: Option<i64>,
    pub(crate) version: String,
    pub(crate) snapshot: String,
    /// The size of the snapshot.
    pub(crate) bytes: i64,
    /// Whether the data was read from a scratch copy.
    pub(crate) scratch: bool,
    /// True if etcd was started on a copy of the member's data on the host's network. False if it had its own network
    /// namespace, or if no copy was used.
    pub(crate) in_company: bool,
    /// The number of uncommitted WAL entries that `--force-new-cluster` discarded from the scratch copy.
    pub(crate) discarded: i64,
    /// Hash of all keys at `revision`, if a running etcd gave the snapshot to quorate.
    pub(crate) hash_kv: Option<i64>,
    pub(crate) compact_revision: i64,
    /// If the data is a backup, when it was taken.
    pub(crate) backup_of: Option<String>,
    /// That time, unless an older agent read the backup.
    pub(crate) backup_at: Option<Time>,
    /// The run that took the backup, or the path of its file.
    pub(crate) backup_name: Option<String>,
    /// For a file, the members that it lists. It has no cluster ID.
    pub(crate) file_members: Option<Vec<EtcdId>>,
    /// Whether the member holds v2 keys, which its snapshot lacks.
    pub(crate) has_v2_keys: bool,
    /// Whether this is a backup that an operator selected. Such a backup may predate a rebuild.
    pub(crate) named: bool,
    /// Why the candidate is excluded, if it is.
    pub(crate) why_not: Option<String>,
}

/// What the caller observed before the outage.
#[derive(Clone, Debug, Default)]
pub struct PreOutageState {
    /// Names of the last linearizable voter set.
    pub(crate) voters: Option<Vec<MemberName>>,
    cluster_id: Option<EtcdId>,
    /// The IDs of its members.
    ids: Vec<EtcdId>,
    /// The highest revision seen in the cluster.
    highest: i64,
    /// Each member's peer URLs as etcd listed them, separated by commas.
    peers: BTreeMap<MemberName, String>,
    /// Members whose data is not the data that they last served with.
    replaced: Vec<MemberName>,
    /// Members that were never seen serving from their currently configured location, so the data found there may be an
    /// old copy.
    unshown: Vec<MemberName>,
    /// When the known history began, if it replaced another one. It may have kept that one's cluster ID.
    began: Option<Time>,
    /// Since when a history that nobody has accepted may have been backed up.
    doubted: Option<Time>,
}

impl PreOutageState {
    /// Parses the `observed` argument. Without it, nothing is known.
    pub fn from_argument(observed: Option<&Value>) -> Self {
        let Some(observed) = observed else { return Self::default() };
        let names =
            |list: &[Value]| list.iter().filter_map(Value::as_str).map(MemberName::from).collect();
        let listed = |field: &str| observed.get(field).and_then(Value::as_list).map(names);
        let time = |field: &str| observed.get(field).and_then(Value::as_int).map(Time);
        Self {
            began: time("began_ms"),
            doubted: time("doubted_ms"),
            voters: listed("voters"),
            replaced: listed("replaced").unwrap_or_default(),
            unshown: listed("unshown").unwrap_or_default(),
            cluster_id: observed.get("cluster_id").and_then(Value::as_str).and_then(EtcdId::parse),
            ids: id_list(observed.get("ids")).unwrap_or_default(),
            highest: observed.get("highest").and_then(Value::as_int).unwrap_or(0),
            peers: member_strings(observed.get("peers")).collect(),
        }
    }

    /// Whether a backup from this time holds the history that quorate last saw, if it has its cluster ID.
    pub(crate) fn is_of_known_history(&self, taken: Time) -> bool {
        self.began.is_none_or(|began| began <= taken)
            && self.doubted.is_none_or(|doubted| taken < doubted)
    }

    /// Whether a candidate is a backup of another history than the known one, whatever its cluster ID.
    fn is_foreign_backup(&self, candidate: &SurvivorCandidate) -> bool {
        if candidate.file_members.is_some() {
            return candidate.revision > self.highest; // The time of a file proves nothing.
        }
        candidate.backup_at.is_some_and(|taken| !self.is_of_known_history(taken))
    }
}

fn id_list(list: Option<&Value>) -> Option<Vec<EtcdId>> {
    Some(list?.as_list()?.iter().filter_map(|id| EtcdId::parse(id.as_str()?)).collect())
}

/// Parses the candidates in the `among` argument, and returns them in inventory order. The argument may hold several
/// maps from member name to step outputs. If a member is in more than one, the last counts.
pub fn parse_candidates(
    among: &Value,
    order: &[MemberName],
) -> Result<Vec<SurvivorCandidate>, Failure> {
    let maps = among.as_list().unwrap_or(std::slice::from_ref(among));
    if maps.iter().any(|map| map.as_map().is_none()) {
        return Err(invalid("`among` is not a map from member to outputs"));
    }
    let mut found = Vec::new();
    for member in order {
        let Some(outputs) = maps.iter().rev().find_map(|map| map.get(member.as_str())) else {
            continue;
        };
        // Recognise outputs by their fields, because playbooks choose the step names.
        let with = |field| outputs.as_map()?.values().find(|output| output.get(field).is_some());
        let Some(snapshot) = with("compact_revision") else { continue };
        let mut candidate = parse_candidate(member, snapshot, with("endpoint"))?;
        let all = outputs.as_map().into_iter().flat_map(|all| all.values());
        let mut logs =
            all.filter(|output| output.get("term").is_some() && output.get("revision").is_none());
        let last = logs.find_map(|log| log.get("index")?.as_int()).filter(|_| candidate.scratch);
        candidate.committed = last.map(|last| last - candidate.discarded);
        found.push(candidate);
    }
    Ok(found)
}

fn parse_candidate(
    member: &MemberName,
    snapshot: &Value,
    scratch: Option<&Value>,
) -> Result<SurvivorCandidate, Failure> {
    let missing = |field: &str| invalid(&format!("the snapshot of {member} has no {field}"));
    let int =
        |field: &str| snapshot.get(field).and_then(Value::as_int).ok_or_else(|| missing(field));
    let text =
        |field: &str| snapshot.get(field).and_then(Value::as_str).ok_or_else(|| missing(field));
    let file_members = id_list(snapshot.get("member_ids"));
    let id = |field: &str| match file_members {
        Some(_) => Ok(EtcdId::default()),
        None => EtcdId::parse(text(field)?).ok_or_else(|| missing(field)),
    };
    let of_scratch =
        |field: &str| scratch.and_then(|output| output.get(field)).and_then(Value::as_int);
    Ok(SurvivorCandidate {
        member: member.clone(),
        id: id("member_id")?,
        cluster_id: id("cluster_id")?,
        revision: int("revision")?,
        index: of_scratch("commit_index").map_or_else(|| int("index"), Ok)?,
        term: int("term").unwrap_or(0),
        committed: None,
        version: text("version")?.into(),
        snapshot: text("path")?.into(),
        scratch: scratch.is_some(),
        in_company: scratch.and_then(|of| of.get("alone")).and_then(Value::as_bool) == Some(false),
        bytes: int("bytes").unwrap_or(0),
        discarded: of_scratch("discarded").unwrap_or(0),
        hash_kv: int("hash_kv").ok(),
        compact_revision: int("compact_revision")?,
        backup_of: snapshot.get("backup_of").and_then(Value::as_str).map(Into::into),
        backup_at: int("backup_ms").ok().map(Time),
        backup_name: text("backup_name").ok().map(Into::into),
        has_v2_keys: snapshot.get("has_v2_keys").and_then(Value::as_bool) == Some(true),
        named: snapshot.get("named").and_then(Value::as_bool) == Some(true),
        why_not: snapshot.get("why_not").and_then(Value::as_str).map(Into::into),
        file_members,
    })
}

/// Excludes candidates that were not voters or belong to another cluster. Fails if the rest disagree on the cluster ID.
pub fn exclude_ineligible(
    candidates: &mut [SurvivorCandidate],
    seen: &PreOutageState,
) -> Result<(), Failure> {
    for candidate in candidates.iter_mut().filter(|candidate| candidate.why_not.is_none()) {
        // A file is of this cluster if it lists one of its members.
        if candidate.file_members.iter().flatten().any(|id| seen.ids.contains(id)) {
            candidate.cluster_id = seen.cluster_id.unwrap_or_default();
        }
        if seen.voters.as_ref().is_some_and(|voters| !voters.contains(&candidate.member)) {
            candidate.why_not =
                Some("the member was not a voter when the cluster last had a leader".into());
        } else if seen.cluster_id.is_some_and(|id| id != candidate.cluster_id) && !candidate.named {
            let advice = candidate.backup_of.as_ref().map(|of| {
                format!(
                    ". Each rebuild, restore or roll-back starts a new cluster. To use its backup of {of} all the same, \
                     add `--set backup=RUN`"
                )
            });
            let (id, advice) = (candidate.cluster_id, advice.unwrap_or_default());
            candidate.why_not = Some(format!("the data belongs to another cluster, {id}{advice}"));
        } else if seen.is_foreign_backup(candidate) && !candidate.named {
            candidate.why_not = Some(format!(
                "its backup of {} is from before the last rebuild, restore or roll-back, or of a history that nobody has \
                 accepted. Select a backup with `--set backup=RUN`",
                candidate.backup_of.as_deref().unwrap_or_default()
            ));
        }
    }
    let mut ids =
        remaining_candidates(candidates).map(|candidate| (candidate.cluster_id, &candidate.member));
    let Some((first, a)) = ids.next() else { return Ok(()) };
    match ids.find(|(id, _)| *id != first) {
        Some((other, b)) => Err(refused(&format!(
            "{a} belongs to cluster {first} and {b} to cluster {other}, and no earlier probe shows which ID is \
             correct. Stop the wrong member and move its data aside"
        ))),
        None => Ok(()),
    }
}

/// Parses the `unread` argument into members and reasons. The last reason for a member counts, and members that were
/// read after all are dropped.
pub fn parse_unread_members(
    argument: Option<&Value>,
    read: &[SurvivorCandidate],
) -> Vec<(MemberName, String)> {
    let maps =
        argument.map(|argument| argument.as_list().unwrap_or(std::slice::from_ref(argument)));
    let all: BTreeMap<_, _> =
        maps.into_iter().flatten().flat_map(|map| member_strings(Some(map))).collect();
    all.into_iter()
        .filter(|(name, _)| read.iter().all(|candidate| candidate.member != *name))
        .collect()
}

fn member_strings(argument: Option<&Value>) -> impl Iterator<Item = (MemberName, String)> {
    let all = argument.and_then(Value::as_map).into_iter().flatten();
    all.filter_map(|(name, text)| Some(((&**name).into(), text.as_str()?.to_owned())))
}

/// The candidates that are not excluded.
pub fn remaining_candidates(
    candidates: &[SurvivorCandidate],
) -> impl Iterator<Item = &SurvivorCandidate> {
    candidates.iter().filter(|candidate| candidate.why_not.is_none())
}

/// The point at which candidates are compared: their lowest revision, with a common compaction revision. The same
/// history hashes differently if it is compacted differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonPoint {
    pub at: i64,
    pub(crate) compacted: i64,
}

/// The comparison point for the remaining candidates, or `None` if there are fewer than two. Excludes any candidate
/// whose data ends before another's compaction, because the two cannot be compared.
pub fn choose_comparison_point(candidates: &mut [SurvivorCandidate]) -> Option<ComparisonPoint> {
    let of = |candidate: &SurvivorCandidate| (candidate.compact_revision, candidate.member.clone());
    let (compacted, by) =
        remaining_candidates(candidates).map(of).max_by_key(|(compacted, _)| *compacted)?;
    for candidate in candidates.iter_mut().filter(|candidate| candidate.why_not.is_none()) {
        if candidate.revision < compacted {
            let revision = candidate.revision;
            candidate.why_not = Some(format!(
                "its data ends at revision {revision}, but {by} has compacted up to revision {compacted}, so the two \
                 cannot be compared"
            ));
        }
    }
    let at = remaining_candidates(candidates).map(|candidate| candidate.revision).min()?;
    (remaining_candidates(candidates).count() > 1).then_some(ComparisonPoint { at, compacted })
}

/// Excludes a candidate whose data could not be compared. The best candidate is excluded only if its data is at fault
/// (a `Tool` error). Other errors may be transient, and must not lead to a worse survivor.
pub(crate) fn exclude_after_failure(
    candidates: &mut [SurvivorCandidate],
    member: &MemberName,
    failure: Failure,
) -> Result<(), Failure> {
    let is_best = best_candidate(candidates).is_some_and(|best| best.member == *member);
    if is_best && failure.kind != ErrorKind::Tool {
        return Err(failure);
    }
    for candidate in candidates.iter_mut().filter(|candidate| candidate.member == *member) {
        candidate.why_not = Some(format!("its data could not be compared: {}", failure.message));
    }
    Ok(())
}

/// Fails unless all hashes at the comparison point are equal.
pub fn ensure_hashes_match(
    ground: ComparisonPoint,
    hashes: &BTreeMap<MemberName, i64>,
) -> Result<(), Failure> {
    let mut all = hashes.iter();
    let Some((a, first)) = all.next() else { return Ok(()) };
    match all.find(|(_, hash)| *hash != first) {
        Some((b, hash)) => Err(refused(&format!(
            "{a} and {b} hold different data at revision {} (hash {first} and {hash}), so one of them is corrupt or \
             has a different history. Find out which member is wrong, and move its data aside",
            ground.at
        ))),
        None => Ok(()),
    }
}

/// The best remaining candidate, by revision and then by Raft index where that is comparable. Users and leases change
/// the index but not the revision. Ties hold the same data, and go to a serving member, then to inventory order.
pub(crate) fn best_candidate(candidates: &[SurvivorCandidate]) -> Option<&SurvivorCandidate> {
    let mut best: Option<&SurvivorCandidate> = None;
    for candidate in remaining_candidates(candidates) {
        let better = best.is_none_or(|held| {
            let kept = |candidate: &SurvivorCandidate| {
                if candidate.scratch { candidate.committed } else { Some(candidate.index) }
            };
            let alike =
                (candidate.scratch == held.scratch).then_some((candidate.index, held.index));
            let (own, other) = kept(candidate).zip(kept(held)).or(alike).unwrap_or_default();
            (candidate.revision, own, !candidate.scratch) > (held.revision, other, !held.scratch)
        });
        if better {
            best = Some(candidate);
        }
    }
    best
}

/// How the best survivor compares with the backups.
#[derive(Clone, Debug)]
pub enum BackupComparison {
    /// A backup has more data than any candidate.
    Newer {
        /// Where it is, such as `on h1 (run_…)`.
        place: String,
        /// Its revision.
        revision: i64,
        /// A note for the approver.
        advice: String,
    },
    /// No host has a newer backup, but the bucket could not be read, for this reason.
    BucketUnread(String),
}

/// The results of reading and comparing the members' data.
#[derive(Clone, Copy, Debug)]
pub struct SurvivorComparison<'a> {
    /// The members whose data was read.
    pub candidates: &'a [SurvivorCandidate],
    /// The members whose data could not be read, with the reasons.
    pub unread: &'a [(MemberName, String)],
    /// Whether the remaining candidates were compared and matched.
    pub checked: bool,
    /// What the backups add, if anything.
    pub backups: Option<&'a BackupComparison>,
}

impl SurvivorComparison<'_> {
    /// The excluded and unread members, with the reasons.
    fn skipped_members(&self) -> impl Iterator<Item = (&MemberName, &str)> {
        let read = self.candidates.iter();
        let read =
            read.filter_map(|candidate| Some((&candidate.member, candidate.why_not.as_deref()?)));
        read.chain(self.unread.iter().map(|(member, why)| (member, why.as_str())))
    }

    /// Checks that the best candidate's data has the cluster's real history. Data that was replaced after its member
    /// last served clients may have a different history, whatever its revision.
    ///
    /// Returns true if the candidate is a backup, was not replaced, or matches another member's unreplaced data up to
    /// the highest revision seen. Otherwise fails if choosing it would discard another member's unreplaced data without
    /// a full comparison, and returns false if it would not.
    fn has_verified_history(
        &self,
        best: &SurvivorCandidate,
        seen: &PreOutageState,
    ) -> Result<bool, Failure> {
        let is_old = |member: &MemberName| !seen.replaced.contains(member);
        // Hashes are compared at the lowest candidate revision. If that is below the highest revision seen, a history
        // that diverged later would still match, so the comparison does not count.
        let is_compared = remaining_candidates(self.candidates)
            .any(|candidate| is_old(&candidate.member))
            && remaining_candidates(self.candidates)
                .all(|candidate| candidate.revision >= seen.highest);
        if best.backup_of.is_some() || is_old(&best.member) || is_compared {
            return Ok(true);
        }
        // Refuse if a skipped member still has the data that it last served with, but that data cannot be compared.
        // Either it is unreadable, or it is from the same cluster and ends before another candidate's compaction
        // revision. A member that was skipped for any other reason has unusable data, and does not block the choice.
        let is_pushed_out = |member: &MemberName| {
            let read = self.candidates.iter().find(|candidate| candidate.member == *member);
            let is_behind = |candidate: &SurvivorCandidate| {
                remaining_candidates(self.candidates)
                    .any(|by| candidate.revision < by.compact_revision)
            };
            read.is_none_or(|candidate| {
                candidate.cluster_id == best.cluster_id && is_behind(candidate)
            })
        };
        let old =
            self.skipped_members().find(|(member, _)| is_old(member) && is_pushed_out(member));
        let shortest = remaining_candidates(self.candidates)
            .min_by_key(|candidate| candidate.revision)
            .unwrap_or(best);
        let is_longer = |candidate: &&SurvivorCandidate| {
            is_old(&candidate.member) && candidate.revision > shortest.revision
        };
        if let Some(longer) = remaining_candidates(self.candidates).find(is_longer) {
            let (best, old, laggard) = (&best.member, &longer.member, &shortest.member);
            return Err(refused(&format!(
                "the data of {best} was replaced after the member last served, and can be compared with that of {old} \
                 only up to the revision of {laggard}. {laggard} has no writes that they lack. To compare them \
                 further, stop {laggard} and move its data aside"
            )));
        }
        let Some((old, why)) = old else { return Ok(false) };
        Err(refused(&format!(
            "the data of {} was replaced after the member last served, and may have a different history. It cannot be \
             compared with that of {old} ({why}). Find out which member has the cluster's data, and move the other \
             member's data aside",
            best.member
        )))
    }

    /// The notes that an approver needs to see about the choice.
    fn approver_notes(&self, best: &SurvivorCandidate) -> Vec<String> {
        // No other member could have a better copy of a backup that was selected by name.
        let passed = self.skipped_members().filter(|_| !best.named);
        let mut notes: Vec<String> = passed
            .map(|(member, why)| format!("{member} was skipped: {}", text::sentence(why)))
            .collect();
        if let Some(at) = &best.backup_of {
            let source = if best.file_members.is_some() { "the file" } else { "its backup of" };
            notes.push(format!(
                "The cluster is restored on {} from {source} {at}, at revision {}. All later writes will be lost.",
                best.member, best.revision
            ));
        } else if !self.checked {
            notes.push(format!(
                "{}: the integrity of its data was not checked, because no other member's data is available to \
                 compare.",
                best.member
            ));
        }
        notes.extend(self.backups.map(|backups| match backups {
            BackupComparison::Newer { advice, .. } => advice.clone(),
            BackupComparison::BucketUnread(why) => format!(
                "The bucket may have a newer backup than {}, but could not be read: {}",
                best.member,
                text::sentence(why)
            ),
        }));
        let in_company = self.candidates.iter().filter(|candidate| candidate.in_company);
        notes.extend(in_company.map(|candidate| {
            format!(
                "{}: its copy was read on the host's network, because no network namespace could be created. No other \
                 member was responding at the time.",
                candidate.member
            )
        }));
        notes
    }
}

/// The output of `etcd.choose_survivor`. `order` lists the inventory's members.
pub fn choose_survivor_output(
    found: &SurvivorComparison<'_>,
    order: &[MemberName],
    seen: &PreOutageState,
) -> Result<Value, Failure> {
    let Some(best) = best_candidate(found.candidates) else {
        return Err(no_survivor_failure(found));
    };
    let is_vouched_for = found.has_verified_history(best, seen)?;
    let read = found.candidates.iter().map(|candidate| candidate_to_value(candidate, seen));
    let unread = found.unread.iter().map(|(member, why)| {
        Value::map([("member", Value::str(member.as_str())), ("why_not", Value::str(why.as_str()))])
    });
    let voters = seen.voters.as_deref().unwrap_or(order);
    let others = order.iter().filter(|name| **name != best.member && voters.contains(name));
    let peers = order
        .iter()
        .map(|name| (name.as_str(), Value::str(seen.peers.get(name).map_or("", String::as_str))));
    let mut notes = found.approver_notes(best);
    let replaced = (!is_vouched_for).then(|| {
        notes.push(format!(
            "The data of {} was replaced after the member last served. Unless it is a true copy, all of the cluster's \
             data will be lost.",
            best.member
        ));
        ("replaced", Value::Bool(true))
    });
    // For data from an earlier cluster, `behind` is how far its revision must be raised to reach the current cluster's.
    let gap = Value::Int(seen.highest.saturating_sub(best.revision).max(0));
    let behind = foreign_origin(best, seen).map(|origin| {
        notes.push(format!(
            "The chosen data belongs to {origin}. Everything written to the current cluster beyond that data will be \
             lost, and the loss cannot be counted."
        ));
        ("behind", gap.clone())
    });
    // If the current cluster ID is unknown, a backup may also be from an earlier cluster. Set `behind` to flag that.
    let is_unrecorded = seen.cluster_id.is_none() && best.backup_of.is_some();
    let behind = behind.or(is_unrecorded.then_some(("behind", Value::Int(0))));
    let fields = [
        ("member", Value::str(best.member.as_str())),
        ("id", Value::str(best.id.to_string())),
        ("cluster_id", Value::str(best.cluster_id.to_string())),
        ("revision", Value::Int(best.revision)),
        ("index", Value::Int(best.index)),
        ("term", Value::Int(best.term)),
        ("version", Value::str(best.version.as_str())),
        ("discarded", Value::Int(best.discarded)),
        ("snapshot", Value::str(best.snapshot.as_str())),
        ("bytes", Value::Int(best.bytes)),
        ("others", Value::list(others.map(|name| Value::str(name.as_str())).collect())),
        ("peers", Value::map(peers)),
        ("candidates", Value::list(read.chain(unread).collect())),
        ("checked", Value::Bool(found.checked)),
        ("gap", gap),
        ("notes", string_list(notes)),
    ];
    let mut fields = Vec::from(fields);
    if let Some(BackupComparison::Newer { place, revision, advice }) = found.backups {
        let newer = [("place", Value::str(place.as_str())), ("revision", Value::Int(*revision))];
        fields.extend([
            ("better_backup", Value::str(advice.as_str())),
            ("newer_backup", Value::map(newer)),
        ]);
    }
    fields.extend(best.backup_name.as_deref().zip(best.backup_at).map(|(name, at)| {
        ("backup", Value::map([("name", Value::str(name)), ("ms", Value::Int(at.0))]))
    }));
    if found.candidates.iter().any(|candidate| candidate.has_v2_keys) {
        fields.push(("has_v2_keys", Value::Bool(true)));
    }
    Ok(Value::map(fields.into_iter().chain(behind).chain(replaced)))
}

/// Names the cluster or history that the data belongs to, unless that is the current one.
fn foreign_origin(data: &SurvivorCandidate, seen: &PreOutageState) -> Option<String> {
    let id = seen.cluster_id?;
    if id == data.cluster_id {
        return seen.is_foreign_backup(data).then(|| "another history of the cluster".into());
    }
    Some(match data.file_members {
        Some(_) => "another cluster, because it lists none of this one's members".to_owned(),
        None => format!(
            "cluster {}, not {id}. Each rebuild, restore or roll-back changes that ID",
            data.cluster_id
        ),
    })
}

fn candidate_to_value(candidate: &SurvivorCandidate, seen: &PreOutageState) -> Value {
    let mut fields = vec![
        ("member", Value::str(candidate.member.as_str())),
        ("revision", Value::Int(candidate.revision)),
        ("index", Value::Int(candidate.index)),
    ];
    // `log_revision` bounds what the member can have acknowledged, so report it only for the data that the member last
    // served with. Any other data may be an older copy that lacks later writes.
    let is_its_last =
        !seen.replaced.contains(&candidate.member) && !seen.unshown.contains(&candidate.member);
    if candidate.scratch && is_its_last {
        // The highest revision that the member can have reached: each uncommitted WAL entry that was discarded from its
        // copy adds at most one.
        let log_revision = candidate.revision.saturating_add(candidate.discarded.max(0));
        fields.push(("log_revision", Value::Int(log_revision)));
    }
    let unread = |at| format!("only the member's backup of {at} was read, not its data");
    let why_not = candidate.why_not.clone().or_else(|| candidate.backup_of.as_ref().map(unread));
    fields.extend(why_not.map(|why| ("why_not", Value::str(why))));
    Value::map(fields)
}

fn no_survivor_failure(found: &SurvivorComparison<'_>) -> Failure {
    let why: Vec<String> =
        found.skipped_members().map(|(member, why)| format!("{member}: {why}")).collect();
    let why = if why.is_empty() { "no member's data could be read".into() } else { why.join("; ") };
    if found.candidates.iter().any(|candidate| candidate.backup_name.is_some()) {
        return refused(&format!("no backup can be used ({why})"));
    }
    refused(&format!(
        "no survivor ({why}). Fix the cause, and restore a backup only if no member has data"
    ))
}

fn invalid(message: &str) -> Failure {
    Failure::new(ErrorKind::Invalid, message)
}

fn refused(message: &str) -> Failure {
    Failure::new(ErrorKind::RefusedByGuard, message)
}

#[cfg(test)]
mod tests;

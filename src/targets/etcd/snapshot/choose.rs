//! Ranks the survivors that a recovery can start from.
//!
//! The input is the output of `etcd.snapshot` and `etcd.scratch_start`. Candidates must share one history. They are
//! ranked by revision, which is what a recovery keeps, and never by ordinal, term or uncommitted entries. A candidate
//! that cannot be read or compared is skipped and reported. Two that differ cause a refusal.
//!
//! The caller can add an `observed` argument with `voters` (the last linearizable voter set), `cluster_id`, `peers`
//! (URLs by member), `replaced` and `unshown`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_domain::{
    base::{
        id::{EtcdId, MemberName},
        text,
    },
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
};

/// One member's data as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub member: MemberName,
    pub(crate) id: EtcdId,
    pub(crate) cluster_id: EtcdId,
    pub(crate) revision: i64,
    /// Applied index of a serving member, commit index in the log of a scratch copy.
    pub(crate) index: i64,
    pub(crate) term: i64,
    /// Of a scratch copy whose log was read: the last entry that is kept, without those that its forced start added.
    pub(crate) committed: Option<i64>,
    pub(crate) version: String,
    pub(crate) snapshot: String,
    /// The size of that snapshot.
    pub(crate) bytes: i64,
    /// Whether it was read by a scratch copy.
    pub(crate) scratch: bool,
    /// Whether that copy could have spoken to other members.
    pub(crate) in_company: bool,
    /// Log entries that the forced start of the scratch copy discarded.
    pub(crate) discarded: i64,
    /// Hash of all keys at `revision`.
    pub(crate) hash_kv: i64,
    pub(crate) compact_revision: i64,
    /// When it was taken, where it is a backup.
    pub(crate) backup_of: Option<String>,
    /// Whether it is a backup that a person asked for: that may be from before a rebuild.
    pub(crate) named: bool,
    /// Why it cannot be chosen.
    pub(crate) why_not: Option<String>,
}

/// What the caller observed before the outage.
#[derive(Clone, Debug, Default)]
pub struct Past {
    /// Names of the last linearizable voter set.
    pub(crate) voters: Option<Vec<MemberName>>,
    cluster_id: Option<EtcdId>,
    /// The highest revision that it was seen at.
    highest: i64,
    /// The peer URLs that etcd listed, with commas between.
    peers: BTreeMap<MemberName, String>,
    /// Those whose data is not what they last served with.
    replaced: Vec<MemberName>,
    /// Those that were never seen to serve where they are looked for now.
    unshown: Vec<MemberName>,
}

impl Past {
    /// Reads the injected argument; nothing where there is none.
    pub fn read(observed: Option<&Value>) -> Self {
        let Some(observed) = observed else { return Self::default() };
        let names =
            |list: &[Value]| list.iter().filter_map(Value::as_str).map(MemberName::from).collect();
        let listed = |field: &str| observed.get(field).and_then(Value::as_list).map(names);
        Self {
            voters: listed("voters"),
            replaced: listed("replaced").unwrap_or_default(),
            unshown: listed("unshown").unwrap_or_default(),
            cluster_id: observed.get("cluster_id").and_then(Value::as_str).and_then(EtcdId::parse),
            highest: observed.get("highest").and_then(Value::as_int).unwrap_or(0),
            peers: texts(observed.get("peers")).collect(),
        }
    }
}

/// Reads the argument `among`, in the order of the inventory. Of several maps the last one that has a
/// member counts.
pub fn candidates(among: &Value, order: &[MemberName]) -> Result<Vec<Candidate>, Failure> {
    let maps = among.as_list().unwrap_or(std::slice::from_ref(among));
    if maps.iter().any(|map| map.as_map().is_none()) {
        return Err(invalid("`among` is not a map from member to outputs"));
    }
    let mut found = Vec::new();
    for member in order {
        let Some(outputs) = maps.iter().rev().find_map(|map| map.get(member.as_str())) else {
            continue;
        };
        // told by what they hold: steps are called as their playbook likes
        let with = |field| outputs.as_map()?.values().find(|one| one.get(field).is_some());
        let Some(snapshot) = with("hash_kv") else { continue };
        let mut one = candidate(member, snapshot, with("endpoint"))?;
        let all = outputs.as_map().into_iter().flat_map(|all| all.values());
        let mut logs = all.filter(|one| one.get("term").is_some() && one.get("revision").is_none());
        let last = logs.find_map(|log| log.get("index")?.as_int()).filter(|_| one.scratch);
        one.committed = last.map(|last| last - one.discarded);
        found.push(one);
    }
    Ok(found)
}

fn candidate(
    member: &MemberName,
    snapshot: &Value,
    scratch: Option<&Value>,
) -> Result<Candidate, Failure> {
    let missing = |field: &str| invalid(&format!("the snapshot of {member} has no {field}"));
    let int =
        |field: &str| snapshot.get(field).and_then(Value::as_int).ok_or_else(|| missing(field));
    let text =
        |field: &str| snapshot.get(field).and_then(Value::as_str).ok_or_else(|| missing(field));
    let id = |field: &str| EtcdId::parse(text(field)?).ok_or_else(|| missing(field));
    let of_scratch =
        |field: &str| scratch.and_then(|output| output.get(field)).and_then(Value::as_int);
    Ok(Candidate {
        member: member.clone(),
        id: id("member_id")?,
        cluster_id: id("cluster_id")?,
        revision: int("revision")?,
        index: of_scratch("commit_index").map_or_else(|| int("index"), Ok)?,
        term: int("term")?,
        committed: None,
        version: text("version")?.into(),
        snapshot: text("path")?.into(),
        scratch: scratch.is_some(),
        in_company: scratch.and_then(|of| of.get("alone")).and_then(Value::as_bool) == Some(false),
        bytes: int("bytes").unwrap_or(0),
        discarded: of_scratch("discarded").unwrap_or(0),
        hash_kv: int("hash_kv")?,
        compact_revision: int("compact_revision")?,
        backup_of: snapshot.get("backup_of").and_then(Value::as_str).map(Into::into),
        named: snapshot.get("named").and_then(Value::as_bool) == Some(true),
        why_not: snapshot.get("why_not").and_then(Value::as_str).map(Into::into),
    })
}

/// Marks those that cannot be chosen whatever they hold: no voter, another cluster.
pub fn exclude(candidates: &mut [Candidate], seen: &Past) -> Result<(), Failure> {
    for one in candidates.iter_mut().filter(|one| one.why_not.is_none()) {
        if seen.voters.as_ref().is_some_and(|voters| !voters.contains(&one.member)) {
            one.why_not =
                Some("the member was not a voter when the cluster last had a leader".into());
        } else if seen.cluster_id.is_some_and(|id| id != one.cluster_id) && !one.named {
            let advice = one.backup_of.as_ref().map(|of| {
                format!(
                    ". If its backup of {of} predates a rebuild, select that backup with `--set backup=RUN`"
                )
            });
            let (id, advice) = (one.cluster_id, advice.unwrap_or_default());
            one.why_not = Some(format!("the data belongs to another cluster, {id}{advice}"));
        }
    }
    let mut ids = standing(candidates).map(|one| (one.cluster_id, &one.member));
    let Some((first, a)) = ids.next() else { return Ok(()) };
    match ids.find(|(id, _)| *id != first) {
        Some((other, b)) => Err(refused(&format!(
            "{a} belongs to cluster {first} and {b} to cluster {other}, and no earlier probe shows which ID is \
             correct. Stop the wrong member and move its data aside"
        ))),
        None => Ok(()),
    }
}

/// Reads the argument `unread`: whose data could not be read, and why; the last word on each, and none on
/// who was read after all.
pub fn unread(argument: Option<&Value>, read: &[Candidate]) -> Vec<(MemberName, String)> {
    let maps =
        argument.map(|argument| argument.as_list().unwrap_or(std::slice::from_ref(argument)));
    let all: BTreeMap<_, _> = maps.into_iter().flatten().flat_map(|map| texts(Some(map))).collect();
    all.into_iter().filter(|(name, _)| read.iter().all(|one| one.member != *name)).collect()
}

fn texts(argument: Option<&Value>) -> impl Iterator<Item = (MemberName, String)> {
    let all = argument.and_then(Value::as_map).into_iter().flatten();
    all.filter_map(|(name, text)| Some(((&**name).into(), text.as_str()?.to_owned())))
}

/// Those that nothing speaks against.
pub fn standing(candidates: &[Candidate]) -> impl Iterator<Item = &Candidate> {
    candidates.iter().filter(|one| one.why_not.is_none())
}

/// Where candidates are compared: at the lowest of their revisions, all compacted alike. The same
/// history hashes differently where another part of it is compacted away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ground {
    pub at: i64,
    pub(crate) compacted: i64,
}

/// Where the standing candidates are compared; `None` where there are fewer than two. Who lies behind
/// the compaction of another one is passed over: nothing is left there to compare it with.
pub fn ground(candidates: &mut [Candidate]) -> Option<Ground> {
    let of = |one: &Candidate| (one.compact_revision, one.member.clone());
    let (compacted, by) = standing(candidates).map(of).max_by_key(|(compacted, _)| *compacted)?;
    for one in candidates.iter_mut().filter(|one| one.why_not.is_none()) {
        if one.revision < compacted {
            let revision = one.revision;
            one.why_not = Some(format!(
                "its data ends at revision {revision}, but {by} has compacted up to revision {compacted}, so the two \
                 cannot be compared"
            ));
        }
    }
    let at = standing(candidates).map(|one| one.revision).min()?;
    (standing(candidates).count() > 1).then_some(Ground { at, compacted })
}

/// Passes over one whose data could not be compared. Of the best one that must be for its data's sake:
/// whatever else failed may have failed by chance, and a lesser one must not be kept for that.
pub(crate) fn pass_over(
    candidates: &mut [Candidate],
    member: &MemberName,
    failure: Failure,
) -> Result<(), Failure> {
    let is_best = best(candidates).is_some_and(|best| best.member == *member);
    if is_best && failure.kind != ErrorKind::Tool {
        return Err(failure);
    }
    for one in candidates.iter_mut().filter(|one| one.member == *member) {
        one.why_not = Some(format!("its data could not be compared: {}", failure.message));
    }
    Ok(())
}

/// Whether all hold the same there.
pub fn one_history(ground: Ground, hashes: &BTreeMap<MemberName, i64>) -> Result<(), Failure> {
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

/// The best standing candidate: the revision, then the index where that can be compared: users and leases raise no revision.
/// Equal ones hold the same; then one that serves is preferred, then the inventory's order.
pub(crate) fn best(candidates: &[Candidate]) -> Option<&Candidate> {
    let mut best: Option<&Candidate> = None;
    for one in standing(candidates) {
        let better = best.is_none_or(|held| {
            let kept = |one: &Candidate| if one.scratch { one.committed } else { Some(one.index) };
            let alike = (one.scratch == held.scratch).then_some((one.index, held.index));
            let (own, other) = kept(one).zip(kept(held)).or(alike).unwrap_or_default();
            (one.revision, own, !one.scratch) > (held.revision, other, !held.scratch)
        });
        if better {
            best = Some(one);
        }
    }
    best
}

/// What was found of all members' data.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// Whose data was read.
    pub candidates: &'a [Candidate],
    /// Whose data could not be read, and why.
    pub unread: &'a [(MemberName, String)],
    /// Whether the standing ones were compared and hold the same.
    pub checked: bool,
    /// Where a backup holds more than any of them, in words.
    pub better_backup: Option<&'a str>,
}

impl Found<'_> {
    /// Who is passed over, and why.
    fn passed_over(&self) -> impl Iterator<Item = (&MemberName, &str)> {
        let read = self.candidates.iter();
        let read = read.filter_map(|one| Some((&one.member, one.why_not.as_deref()?)));
        read.chain(self.unread.iter().map(|(member, why)| (member, why.as_str())))
    }

    /// Whether the best data is what the cluster was seen with, or was compared with such. What was put in the place of
    /// a member's own may have begun anew, whatever its revision: it pushes out none of the old.
    fn is_vouched_for(&self, best: &Candidate, seen: &Past) -> Result<bool, Failure> {
        let is_old = |member: &MemberName| !seen.replaced.contains(member);
        // they are compared where the shortest ends: before what was seen, a fork holds the same
        let is_compared = standing(self.candidates).any(|one| is_old(&one.member))
            && standing(self.candidates).all(|one| one.revision >= seen.highest);
        if best.backup_of.is_some() || is_old(&best.member) || is_compared {
            return Ok(true);
        }
        // who is passed over for a fault of its own vetoes nothing
        let is_pushed_out = |member: &MemberName| {
            let read = self.candidates.iter().find(|one| one.member == *member);
            let is_behind = |one: &Candidate| {
                standing(self.candidates).any(|by| one.revision < by.compact_revision)
            };
            read.is_none_or(|one| one.cluster_id == best.cluster_id && is_behind(one))
        };
        let old = self.passed_over().find(|(member, _)| is_old(member) && is_pushed_out(member));
        let shortest = standing(self.candidates).min_by_key(|one| one.revision).unwrap_or(best);
        let is_longer = |one: &&Candidate| is_old(&one.member) && one.revision > shortest.revision;
        if let Some(longer) = standing(self.candidates).find(is_longer) {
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

    /// What whoever approves the choice has to know of it.
    fn notes(&self, best: &Candidate) -> Vec<String> {
        let passed = self.passed_over();
        let mut notes: Vec<String> = passed
            .map(|(member, why)| format!("{member} was skipped: {}", text::sentence(why)))
            .collect();
        if let Some(at) = &best.backup_of {
            notes.push(format!(
                "{} is restored from its backup of {at}, at revision {}. All later writes will be lost.",
                best.member, best.revision
            ));
        } else if !self.checked {
            notes.push(format!(
                "{}: the integrity of its data was not checked, because no other member's data is available to \
                 compare.",
                best.member
            ));
        }
        notes.extend(self.better_backup.map(str::to_owned));
        let in_company = self.candidates.iter().filter(|one| one.in_company);
        notes.extend(in_company.map(|one| {
            format!(
                "{}: its copy was read on the host's network, because no network namespace could be created. No other \
                 member was responding at the time.",
                one.member
            )
        }));
        notes
    }
}

/// The output of `etcd.choose_survivor`. `order` are the inventory's members.
pub fn output(found: &Found<'_>, order: &[MemberName], seen: &Past) -> Result<Value, Failure> {
    let Some(best) = best(found.candidates) else { return Err(no_survivor(found)) };
    let is_vouched_for = found.is_vouched_for(best, seen)?;
    let read = found.candidates.iter().map(|one| shown(one, seen));
    let unread = found.unread.iter().map(|(member, why)| {
        Value::map([("member", Value::str(member.as_str())), ("why_not", Value::str(why.as_str()))])
    });
    let voters = seen.voters.as_deref().unwrap_or(order);
    let others = order.iter().filter(|name| **name != best.member && voters.contains(name));
    let peers = order
        .iter()
        .map(|name| (name.as_str(), Value::str(seen.peers.get(name).map_or("", String::as_str))));
    let mut notes = found.notes(best);
    let replaced = (!is_vouched_for).then(|| {
        notes.push(format!(
            "The data of {} was replaced after the member last served. Unless it is a true copy, all of the cluster's \
             data will be lost.",
            best.member
        ));
        ("replaced", Value::Bool(true))
    });
    // of an earlier cluster: by so much its revision has to be raised to be where this one was
    let behind = seen.cluster_id.filter(|id| *id != best.cluster_id).map(|id| {
        notes.push(format!(
            "The chosen data belongs to cluster {}, not {id}. Everything written to the current cluster beyond that \
             data will be lost, and the loss cannot be counted.",
            best.cluster_id
        ));
        ("behind", Value::Int(seen.highest.saturating_sub(best.revision).max(0)))
    });
    // Without a record of the cluster, the backup may predate a rebuild too.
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
        ("notes", Value::list(notes.into_iter().map(Value::str).collect())),
    ];
    let backup = found.better_backup.map(|text| ("better_backup", Value::str(text)));
    Ok(Value::map(fields.into_iter().chain(behind).chain(replaced).chain(backup)))
}

fn shown(one: &Candidate, seen: &Past) -> Value {
    let mut fields = vec![
        ("member", Value::str(one.member.as_str())),
        ("revision", Value::Int(one.revision)),
        ("index", Value::Int(one.index)),
    ];
    // any other may be an older copy, which lacks what the member has acknowledged since
    let is_its_last = !seen.replaced.contains(&one.member) && !seen.unshown.contains(&one.member);
    if one.scratch && is_its_last {
        // the log of a copy was read to its end: no entry makes more than one revision
        let log_revision = one.revision.saturating_add(one.discarded.max(0));
        fields.push(("log_revision", Value::Int(log_revision)));
    }
    let unread = |at| format!("only the member's backup of {at} was read, not its data");
    let why_not = one.why_not.clone().or_else(|| one.backup_of.as_ref().map(unread));
    fields.extend(why_not.map(|why| ("why_not", Value::str(why))));
    Value::map(fields)
}

fn no_survivor(found: &Found<'_>) -> Failure {
    let why: Vec<String> =
        found.passed_over().map(|(member, why)| format!("{member}: {why}")).collect();
    let why = if why.is_empty() { "no member's data could be read".into() } else { why.join("; ") };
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

//! Which member's data a recovery starts from: the ranking, as pure functions.
//!
//! It decides over what `etcd.snapshot` and `etcd.scratch_start` read; it asks nobody. The one
//! thing to know: candidates must share one history before any of them is better than another,
//! and what ranks is what a recovery keeps: the revision, never an ordinal, a term or the
//! uncommitted tail. Whose data cannot be read or compared is passed over and told; only two that
//! can be, and differ, are refused.
//!
//! The caller may add an argument `observed` to the call: `voters` (names of the last linearizable
//! voter set), `cluster_id` (of the current epoch) and `peers` (URLs per member).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::{
    base::id::{EtcdId, MemberName},
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
};

/// One member's data as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) member: MemberName,
    pub(crate) id: EtcdId,
    pub(crate) cluster_id: EtcdId,
    pub(crate) revision: i64,
    /// Applied index of a serving member, commit index in the log of a scratch copy.
    pub(crate) index: i64,
    pub(crate) term: i64,
    pub(crate) version: String,
    pub(crate) snapshot: String,
    /// Whether it was read by a scratch copy.
    pub(crate) scratch: bool,
    /// Whether that copy could have spoken to other members.
    pub(crate) in_company: bool,
    /// Log entries that the forced start of the scratch copy discarded.
    pub(crate) discarded: i64,
    /// Hash of all keys at `revision`.
    pub(crate) hash_kv: i64,
    pub(crate) compact_revision: i64,
    /// Why it cannot be chosen.
    pub(crate) why_not: Option<String>,
}

/// What the caller observed before the outage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    /// Names of the last linearizable voter set.
    pub(crate) voters: Option<Vec<MemberName>>,
    cluster_id: Option<EtcdId>,
    /// The peer URLs that etcd listed, with commas between.
    peers: BTreeMap<MemberName, String>,
}

impl Past {
    /// Reads the injected argument; nothing where there is none.
    pub(crate) fn read(observed: Option<&Value>) -> Self {
        let Some(observed) = observed else { return Self::default() };
        let names =
            |list: &[Value]| list.iter().filter_map(Value::as_str).map(MemberName::from).collect();
        Self {
            voters: observed.get("voters").and_then(Value::as_list).map(names),
            cluster_id: observed.get("cluster_id").and_then(Value::as_str).and_then(EtcdId::parse),
            peers: texts(observed.get("peers")).collect(),
        }
    }
}

/// Reads the argument `among`, in the order of the inventory. Of several maps the last one that has a
/// member counts.
pub(crate) fn candidates(among: &Value, order: &[MemberName]) -> Result<Vec<Candidate>, Failure> {
    let maps = among.as_list().unwrap_or(std::slice::from_ref(among));
    if maps.iter().any(|map| map.as_map().is_none()) {
        return Err(invalid("among is not a map from member to outputs"));
    }
    let mut found = Vec::new();
    for member in order {
        let Some(outputs) = maps.iter().rev().find_map(|map| map.get(member.as_str())) else {
            continue;
        };
        // told by what they hold: steps are called as their playbook likes
        let with = |field| outputs.as_map()?.values().find(|one| one.get(field).is_some());
        let Some(snapshot) = with("hash_kv") else { continue };
        found.push(candidate(member, snapshot, with("endpoint"))?);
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
        version: text("version")?.into(),
        snapshot: text("path")?.into(),
        scratch: scratch.is_some(),
        in_company: scratch.and_then(|of| of.get("alone")).and_then(Value::as_bool) == Some(false),
        discarded: of_scratch("discarded").unwrap_or(0),
        hash_kv: int("hash_kv")?,
        compact_revision: int("compact_revision")?,
        why_not: snapshot.get("why_not").and_then(Value::as_str).map(Into::into),
    })
}

/// Marks those that cannot be chosen whatever they hold: no voter, another cluster.
pub(crate) fn exclude(candidates: &mut [Candidate], seen: &Past) -> Result<(), Failure> {
    for one in candidates.iter_mut().filter(|one| one.why_not.is_none()) {
        if seen.voters.as_ref().is_some_and(|voters| !voters.contains(&one.member)) {
            one.why_not = Some("it was not a voter when the cluster last had a leader".into());
        } else if seen.cluster_id.is_some_and(|id| id != one.cluster_id) {
            one.why_not = Some(format!("it belongs to another cluster, {}", one.cluster_id));
        }
    }
    let mut ids = standing(candidates).map(|one| (one.cluster_id, &one.member));
    let Some((first, a)) = ids.next() else { return Ok(()) };
    match ids.find(|(id, _)| *id != first) {
        Some((other, b)) => Err(refused(&format!(
            "{a} belongs to cluster {first} and {b} to cluster {other}, and no earlier sighting tells which one is this cluster's. Stop the wrong one and move its data aside"
        ))),
        None => Ok(()),
    }
}

/// Reads the argument `unread`: whose data could not be read, and why; the last word on each, and none on
/// who was read after all.
pub(crate) fn unread(argument: Option<&Value>, read: &[Candidate]) -> Vec<(MemberName, String)> {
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
pub(crate) fn standing(candidates: &[Candidate]) -> impl Iterator<Item = &Candidate> {
    candidates.iter().filter(|one| one.why_not.is_none())
}

/// Where candidates are compared: at the lowest of their revisions, all compacted alike. The same
/// history hashes differently where another part of it is compacted away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ground {
    pub(crate) at: i64,
    pub(crate) compacted: i64,
}

/// Where the standing candidates are compared; `None` where there are fewer than two. Who lies behind
/// the compaction of another one is passed over: nothing is left there to compare it with.
pub(crate) fn ground(candidates: &mut [Candidate]) -> Option<Ground> {
    let of = |one: &Candidate| (one.compact_revision, one.member.clone());
    let (compacted, by) = standing(candidates).map(of).max_by_key(|(compacted, _)| *compacted)?;
    for one in candidates.iter_mut().filter(|one| one.why_not.is_none()) {
        if one.revision < compacted {
            let revision = one.revision;
            one.why_not = Some(format!(
                "its data ends at revision {revision}, and {by} has compacted everything up to {compacted}: they cannot be compared any more"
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
pub(crate) fn one_history(
    ground: Ground,
    hashes: &BTreeMap<MemberName, i64>,
) -> Result<(), Failure> {
    let mut all = hashes.iter();
    let Some((a, first)) = all.next() else { return Ok(()) };
    match all.find(|(_, hash)| *hash != first) {
        Some((b, hash)) => Err(refused(&format!(
            "{a} and {b} hold different data at revision {} (hash {first} and {hash}): one of them is corrupt or of another history. Find out which, and move its data aside",
            ground.at
        ))),
        None => Ok(()),
    }
}

/// The best standing candidate: the revision, then the index among those read the same way.
/// Equal ones hold the same; then one that serves is preferred, then the inventory's order.
fn best(candidates: &[Candidate]) -> Option<&Candidate> {
    let mut best: Option<&Candidate> = None;
    for one in standing(candidates) {
        let better = best.is_none_or(|held| {
            let index = if one.scratch == held.scratch { one.index } else { held.index };
            (one.revision, index, !one.scratch) > (held.revision, held.index, !held.scratch)
        });
        if better {
            best = Some(one);
        }
    }
    best
}

/// What was found of all members' data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found<'a> {
    /// Whose data was read.
    pub(crate) candidates: &'a [Candidate],
    /// Whose data could not be read, and why.
    pub(crate) unread: &'a [(MemberName, String)],
    /// Whether the standing ones were compared and hold the same.
    pub(crate) checked: bool,
}

impl Found<'_> {
    /// Who is passed over, and why.
    fn passed_over(&self) -> impl Iterator<Item = (&MemberName, &str)> {
        let read = self.candidates.iter();
        let read = read.filter_map(|one| Some((&one.member, one.why_not.as_deref()?)));
        read.chain(self.unread.iter().map(|(member, why)| (member, why.as_str())))
    }

    /// What whoever approves the choice has to know of it.
    fn notes(&self, best: &Candidate) -> Vec<String> {
        let passed = self.passed_over();
        let mut notes: Vec<String> =
            passed.map(|(member, why)| format!("{member} is passed over: {why}")).collect();
        if !self.checked {
            notes.push(format!(
                "{}: the integrity of its data is unchecked, for there is no other to compare it with",
                best.member
            ));
        }
        let in_company = self.candidates.iter().filter(|one| one.in_company);
        notes.extend(in_company.map(|one| {
            format!(
                "{}: its copy was read in the network of its host, for no network namespace could be made; no other member answered then",
                one.member
            )
        }));
        notes
    }
}

/// The output of `etcd.choose_survivor`. `order` are the inventory's members.
pub(crate) fn output(
    found: &Found<'_>,
    order: &[MemberName],
    seen: &Past,
) -> Result<Value, Failure> {
    let Some(best) = best(found.candidates) else { return Err(no_survivor(found)) };
    let unread = found.unread.iter().map(|(member, why)| {
        Value::map([("member", Value::str(member.as_str())), ("why_not", Value::str(why.as_str()))])
    });
    let voters = seen.voters.as_deref().unwrap_or(order);
    let others = order.iter().filter(|name| **name != best.member && voters.contains(name));
    let peers = order
        .iter()
        .map(|name| (name.as_str(), Value::str(seen.peers.get(name).map_or("", String::as_str))));
    Ok(Value::map([
        ("member", Value::str(best.member.as_str())),
        ("id", Value::str(best.id.to_string())),
        ("cluster_id", Value::str(best.cluster_id.to_string())),
        ("revision", Value::Int(best.revision)),
        ("index", Value::Int(best.index)),
        ("term", Value::Int(best.term)),
        ("version", Value::str(best.version.as_str())),
        ("discarded", Value::Int(best.discarded)),
        ("snapshot", Value::str(best.snapshot.as_str())),
        ("others", Value::list(others.map(|name| Value::str(name.as_str())).collect())),
        ("peers", Value::map(peers)),
        ("candidates", Value::list(found.candidates.iter().map(shown).chain(unread).collect())),
        ("checked", Value::Bool(found.checked)),
        ("notes", Value::list(found.notes(best).into_iter().map(Value::str).collect())),
    ]))
}

fn shown(one: &Candidate) -> Value {
    let mut fields = vec![
        ("member", Value::str(one.member.as_str())),
        ("revision", Value::Int(one.revision)),
        ("index", Value::Int(one.index)),
    ];
    if one.scratch {
        // the log of a copy was read to its end: no entry makes more than one revision
        let log_revision = one.revision.saturating_add(one.discarded.max(0));
        fields.push(("log_revision", Value::Int(log_revision)));
    }
    if let Some(why_not) = &one.why_not {
        fields.push(("why_not", Value::str(why_not.as_str())));
    }
    Value::map(fields)
}

fn no_survivor(found: &Found<'_>) -> Failure {
    let why: Vec<String> =
        found.passed_over().map(|(member, why)| format!("{member}: {why}")).collect();
    let why = if why.is_empty() { "no member's data could be read".into() } else { why.join("; ") };
    refused(&format!("no survivor ({why}). Mend that; only if none has data, restore a backup"))
}

fn invalid(message: &str) -> Failure {
    Failure::new(ErrorKind::Invalid, message)
}

fn refused(message: &str) -> Failure {
    Failure::new(ErrorKind::RefusedByGuard, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mk_candidate(member: &str, revision: i64) -> Candidate {
        Candidate {
            member: member.into(),
            id: EtcdId(1),
            cluster_id: EtcdId(7),
            revision,
            index: revision + 7,
            term: 2,
            version: "3.5.16".into(),
            snapshot: format!("/b/{member}/snapshot.db"),
            scratch: false,
            in_company: false,
            discarded: 0,
            hash_kv: 5,
            compact_revision: -1,
            why_not: None,
        }
    }

    fn order() -> Vec<MemberName> {
        ["m1", "m2", "m3"].map(MemberName::from).to_vec()
    }

    fn of(candidates: &[Candidate]) -> Found<'_> {
        Found { candidates, unread: &[], checked: true }
    }

    fn chosen(candidates: &[Candidate]) -> String {
        let output = output(&of(candidates), &order(), &Past::default()).unwrap();
        output.get("member").and_then(Value::as_str).unwrap().to_owned()
    }

    /// Rows: E1.
    #[test]
    fn the_highest_revision_wins_wherever_it_stands() {
        assert_eq!(chosen(&[mk_candidate("m1", 10), mk_candidate("m3", 12)]), "m3");
        assert_eq!(chosen(&[mk_candidate("m1", 12), mk_candidate("m3", 10)]), "m1");
    }

    #[test]
    fn the_index_counts_only_among_those_read_the_same_way() {
        let ahead = Candidate { index: 99, ..mk_candidate("m2", 10) };
        assert_eq!(chosen(&[mk_candidate("m1", 10), ahead.clone()]), "m2");
        let copied = Candidate { scratch: true, ..ahead };
        assert_eq!(chosen(&[mk_candidate("m1", 10), copied]), "m1");
    }

    /// Rows: E12, E13.
    #[test]
    fn what_may_not_be_chosen_is_not_chosen() {
        let corrupt = Candidate { why_not: Some("corrupt".into()), ..mk_candidate("m1", 99) };
        assert_eq!(chosen(&[corrupt.clone(), mk_candidate("m2", 5)]), "m2");
        let none = output(&of(&[corrupt]), &order(), &Past::default()).unwrap_err();
        assert_eq!(none.kind, ErrorKind::RefusedByGuard);
        let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
        let seen = Past { voters: Some(vec!["m1".into()]), ..Past::default() };
        exclude(&mut all, &seen).unwrap();
        assert_eq!(chosen(&all), "m1");
        let foreign = Candidate { cluster_id: EtcdId(8), ..mk_candidate("m2", 9) };
        assert!(exclude(&mut [mk_candidate("m1", 5), foreign.clone()], &Past::default()).is_err());
        let mut all = [mk_candidate("m1", 5), foreign];
        exclude(&mut all, &Past { cluster_id: Some(EtcdId(7)), ..Past::default() }).unwrap();
        assert_eq!(chosen(&all), "m1");
    }

    /// Rows: E13.
    #[test]
    fn two_that_disagree_are_refused() {
        let hashes = |a, b| BTreeMap::from([("m1".into(), a), ("m2".into(), b)]);
        let ground = Ground { at: 5, compacted: -1 };
        assert!(one_history(ground, &hashes(1, 1)).is_ok());
        let refused = one_history(ground, &hashes(1, 2)).unwrap_err();
        assert!(refused.message.contains("m1 and m2"), "{refused}");
    }

    /// Rows: E1, E13.
    #[test]
    fn candidates_are_compared_at_the_lowest_revision_and_those_behind_a_compaction_are_not() {
        let compacted = |to| Candidate { compact_revision: to, ..mk_candidate("m2", 9) };
        assert_eq!(ground(&mut [mk_candidate("m1", 5)]), None);
        let mut all = [mk_candidate("m1", 5), compacted(5), mk_candidate("m3", 7)];
        assert_eq!(ground(&mut all), Some(Ground { at: 5, compacted: 5 }));
        let mut all = [mk_candidate("m1", 5), compacted(6), mk_candidate("m3", 7)];
        assert_eq!(ground(&mut all), Some(Ground { at: 7, compacted: 6 }));
        assert!(all[0].why_not.as_ref().is_some_and(|why| why.contains("m2 has compacted")));
        let mut all = [mk_candidate("m1", 5), compacted(6)];
        assert_eq!(ground(&mut all), None);
        assert_eq!(chosen(&all), "m2");
    }

    /// Rows: E13.
    #[test]
    fn who_cannot_be_compared_is_passed_over_but_the_best_one_only_for_its_data() {
        let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
        let failed = |kind| Failure::new(kind, "no room");
        let (m1, m2) = (MemberName::from("m1"), MemberName::from("m2"));
        assert!(pass_over(&mut all, &m2, failed(ErrorKind::DiskFull)).is_err());
        pass_over(&mut all, &m1, failed(ErrorKind::DiskFull)).unwrap();
        assert_eq!(chosen(&all), "m2");
        let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
        pass_over(&mut all, &m2, failed(ErrorKind::Tool)).unwrap();
        assert_eq!(chosen(&all), "m1");
    }

    /// Rows: E13.
    #[test]
    fn whoever_approves_reads_who_is_passed_over_and_what_nobody_checked() {
        let unread = [(MemberName::from("m3"), "it hangs".to_owned())];
        let candidates = [Candidate { in_company: true, ..mk_candidate("m1", 5) }];
        let found = Found { candidates: &candidates, unread: &unread, checked: false };
        let output = output(&found, &order(), &Past::default()).unwrap();
        let notes: Vec<&str> = output
            .get("notes")
            .and_then(Value::as_list)
            .unwrap()
            .iter()
            .filter_map(Value::as_str)
            .collect();
        let told = ["m3 is passed over: it hangs", "integrity of its data", "network namespace"];
        assert_eq!(notes.len(), told.len());
        for (note, told) in notes.iter().zip(told) {
            assert!(note.contains(told), "{note}");
        }
        let nobody = Found { candidates: &[], ..found };
        let refused = super::output(&nobody, &order(), &Past::default()).unwrap_err();
        assert!(refused.message.contains("m3: it hangs"), "{refused}");
    }

    /// What a member that serves has beyond what it applied, nobody can read.
    #[test]
    fn only_the_log_of_a_copy_is_read_to_its_end() {
        let log = |one: &Candidate| shown(one).get("log_revision").and_then(Value::as_int);
        assert_eq!(log(&mk_candidate("m1", 10)), None);
        assert_eq!(log(&Candidate { scratch: true, ..mk_candidate("m1", 10) }), Some(10));
        let tail = Candidate { scratch: true, discarded: 3, ..mk_candidate("m1", 10) };
        assert_eq!(log(&tail), Some(13));
    }

    #[test]
    fn the_others_are_the_voters_in_the_order_of_the_inventory() {
        let seen =
            Past { voters: Some(vec!["m3".into(), "m1".into(), "m2".into()]), ..Past::default() };
        let output = output(&of(&[mk_candidate("m2", 5)]), &order(), &seen).unwrap();
        let others: Vec<&str> = output
            .get("others")
            .unwrap()
            .as_list()
            .unwrap()
            .iter()
            .filter_map(Value::as_str)
            .collect();
        assert_eq!(others, ["m1", "m3"]);
    }
}

//! Trusts a source's report that a member is gone only if that source saw the member while it served.
//!
//! A misconfigured source finds nothing, which does not prove a loss. A source that reported a serving member as gone
//! is known to be misconfigured. A positive report needs no history, but must identify the right member.

use std::{collections::BTreeMap, time::Duration};

use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{
    evidence::{
        Attestation, Data, DataState, Evidence, ListedMember, MemberEvidence, Members, Observed,
        Permanence, Process, Ways,
    },
    reading::{Answer, Cause, Reading, Vantage},
    source_history::{FileSystem, Standing, Vantages, Volume},
};
use crate::{
    base::{
        id::{EtcdId, HostName, MemberName},
        text,
        time::Time,
    },
    inventory::{Cluster, Member, Transport},
};

/// What Prometheus says is as old as its last scrape, and of a member that was away for longer than
/// that: only what it denies for this long is wrong.
const SCRAPES: Duration = Duration::from_mins(3);

const ANOTHERS: &str = "another member's data";

impl Reading<Data> {
    /// Whether it is unknown for the data of another member that stands there.
    pub fn is_anothers(&self) -> bool {
        matches!(&self.answer, Answer::Unknown { detail, .. } if detail.starts_with(ANOTHERS))
    }
}

impl Vantages {
    /// What is said of a member that serves at this moment.
    pub fn of_serving(
        name: &MemberName,
        listed: &ListedMember,
        evidence: &Evidence,
    ) -> Option<Self> {
        let (members, at) = (&evidence.members, evidence.at);
        let readings = members.get(name)?;
        let host = &readings.host;
        let process = readings.process.value().map(|process| match process {
            None => wrong(format!("{host} reports no process for {name}"), at),
            Some(process) => match whose(process, name, listed, members) {
                None => earned(process.pid, at),
                Some(other) => {
                    let pid = process.pid;
                    wrong(format!("{host} reports process {pid} for {name}, but it {other}"), at)
                }
            },
        });
        let data = readings.data.value().map(|data| match (data.state, data.owner) {
            (DataState::Present, Some(owner)) if owner != listed.id => wrong(
                format!(
                    "the data directory of {name} on {host} belongs to another member ({owner})"
                ),
                at,
            ),
            (DataState::Present, _) => earned(data.volumes.clone(), at),
            (DataState::Missing | DataState::Empty, _) => {
                let state = data.state.label();
                wrong(format!("the data directory of {name} on {host} is {state}"), at)
            }
        });
        let id = readings.metrics.value().and_then(|metrics| metrics.member_id);
        let metrics = id.map(|id| {
            let text = || format!("another member responds at the metrics URL of {name} ({id})");
            if id == listed.id { earned((), at) } else { wrong(text(), at) }
        });
        let up = readings.up.value().map(|up| {
            let text = || format!("Prometheus cannot scrape {name}");
            if *up { earned((), at) } else { wrong(text(), at) }
        });
        let shows = matches!(process, Some(Standing::Earned { .. }));
        let machine = evidence.hosts.get(host).filter(|_| shows).and_then(|host| host.machine);
        Some(Self { process, data, metrics, up, machine })
    }

    /// Whether everybody who is asked about the member has shown or denied it once.
    fn is_complete(&self, readings: &MemberEvidence) -> bool {
        (self.process.is_some() || !readings.process.asked())
            && (self.data.is_some() || !readings.data.asked())
            && (self.metrics.is_some() || !readings.metrics.asked())
            && (self.up.is_some() || !readings.up.asked())
    }
}

fn earned<T>(saw: T, since: Time) -> Standing<T> {
    Standing::Earned { saw, since }
}

fn wrong<T>(said: String, since: Time) -> Standing<T> {
    Standing::Wrong { said, since }
}

/// Whose a process is, where it is not this member's: by the name that it was started with; without
/// one, the same process cannot be that of two members.
fn whose(
    process: &Process,
    name: &MemberName,
    listed: &ListedMember,
    members: &Members,
) -> Option<String> {
    if let Some(called) = called(process).filter(|_| !listed.name.is_empty()) {
        return (called != listed.name).then(|| format!("belongs to {called}"));
    }
    let is_same = |other: &MemberEvidence| {
        let other = other.process.value().and_then(Option::as_ref);
        let start = |process: &Process| (process.pid, process.started_at);
        process.started_at.is_some() && other.map(start) == Some(start(process))
    };
    let mut others = members.iter().filter(|(other, _)| *other != name);
    others
        .find(|(_, other)| is_same(other))
        .map(|(other, _)| format!("is also reported for {other}"))
}

/// The name that a process of etcd was started with.
fn called(process: &Process) -> Option<&str> {
    let mut words = process.argv.iter();
    while let Some(word) = words.next() {
        let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        match flag.and_then(|flag| flag.strip_prefix("name")) {
            Some("") => return words.next().map(String::as_str),
            Some(value) if value.starts_with('=') => return value.get(1..),
            Some(_) | None => {}
        }
    }
    None
}

/// The way in which each member of an inventory is asked, as a number that changes with it.
pub fn ways(cluster: &Cluster) -> Ways {
    let prometheus = cluster.prometheus.as_ref().map(|endpoint| &endpoint.url);
    let way = |one: &Member| {
        // another machine under the host's name has everything yet to earn
        let host = cluster.hosts.get(&one.host).map(|host| &host.transport);
        let host = host.filter(|transport| **transport != Transport::Local);
        let places = (&one.host, host, &one.data_dir, &one.wal_dir);
        let text = format!("{places:?} {:?} {:?} {prometheus:?}", one.service.asked(), one.metrics);
        // Appended only if set, so that stored digests stay valid.
        let selector = cluster.prometheus.as_ref().and_then(|endpoint| endpoint.selector.as_ref());
        let series = selector.map(ToString::to_string).into_iter().chain(one.instance.clone());
        let digest = Sha256::digest(series.fold(text, |text, part| format!("{text} {part}")));
        (one.name.clone(), digest.first_chunk().map_or(0, |head| u64::from_be_bytes(*head)))
    };
    cluster.etcd.members.iter().map(way).collect()
}

/// The evidence as it may be heard: each no that was not earned is unknown, so is what is shown of
/// another member, and data that is not there says what that proves. A person's word may have another machine
/// heard like the one that the member served on.
#[must_use]
pub fn hear(
    mut evidence: Evidence,
    observed: Option<&Observed>,
    words: &BTreeMap<MemberName, Attestation>,
) -> Evidence {
    let forgetful = observed.and_then(|row| forgetful(&evidence, row, words));
    let then = observed.map(|row| &row.voters.members);
    let now = evidence.voters.as_ref().map(|set| &set.members);
    let listed = |name: &MemberName| [now, then].map(|set| set.and_then(|set| set.get(name)));
    let crossed = crossed(&evidence.members, |name| listed(name).into_iter().flatten().next());
    for (name, readings) in &mut evidence.members {
        let [now, then] = listed(name);
        // what was earned about a member that was removed says nothing of the one that replaced it
        let is_same = now.is_none_or(|now| then.is_some_and(|then| then.id == now.id));
        let known = observed.filter(|_| is_same).and_then(|row| row.vantages.get(name));
        let known = known.cloned().unwrap_or_default();
        let (id, host) = (now.or(then).map(|listed| listed.id), readings.host.clone());
        let machine = evidence.hosts.get(&host).and_then(|host| host.machine);
        let word = words.get(name).filter(|word| word.is_given(evidence.at));
        let is_believed = machine.is_some() && machine == word.and_then(|word| word.new_machine);
        if let Some(then) = known.machine.filter(|then| machine != Some(*then) && !is_believed) {
            hear_another(readings, machine, then);
        }
        if readings.process.value() == Some(&None) {
            let said = format!("{host} reports no process for it");
            doubt(&mut readings.process, known.process.as_ref(), &said);
        }
        if let Some(said) = crossed.get(name) {
            silence(&mut readings.process, Cause::Unearned, said.clone());
        }
        if readings.up.value() == Some(&false) {
            doubt(&mut readings.up, known.up.as_ref(), "Prometheus cannot scrape it");
        }
        let answering = readings.metrics.value().and_then(|metrics| metrics.member_id);
        if answering.is_some() && id.is_some() && answering != id {
            let said = "another member responds at its metrics URL";
            doubt(&mut readings.metrics, known.metrics.as_ref(), said);
        }
        hear_new_volume(readings, known.data.as_ref());
        let runs =
            readings.client.value().is_some() || matches!(readings.process.value(), Some(Some(_)));
        if !runs && let Some((cause, said)) = strange(&readings.data, known.data.as_ref(), id) {
            silence(&mut readings.data, cause, format!("{said} on {host}"));
        }
        let lay = observed.and_then(|row| row.former.get(name)).filter(|_| !known.shows_data());
        if readings.client.value().is_none()
            && let Some(said) = lay.and_then(|lay| readings.data.value()?.strays_from(lay))
        {
            silence(&mut readings.data, Cause::Unmounted, format!("{said} on {host}"));
        }
        hear_data(&mut readings.data, known.data.as_ref(), &host);
    }
    if let Some(said) = forgetful {
        (evidence.voters, evidence.unread) = (None, Some(said));
    }
    evidence
}

/// Why a read proves nothing, where most voters have their old ids and not their old data: those elect each other,
/// whatever their revision is by now. Pods show it by their volumes; on hosts it is data directories that were made anew,
/// and seen to be behind. A person's word on each lets it count.
fn forgetful(
    evidence: &Evidence,
    row: &Observed,
    words: &BTreeMap<MemberName, Attestation>,
) -> Option<String> {
    // as long as it is behind, that tells more
    let set = evidence.voters.as_ref().filter(|set| set.revision >= row.voters.revision)?;
    let ours = row.voters.history();
    let was_behind = row.other.as_deref() == Some(&ours) && set.cluster_id == row.voters.cluster_id;
    let is_pod = |name: &MemberName| {
        let data = row.vantages.get(name).and_then(|known| known.data.as_ref());
        matches!(data, Some(Standing::Earned { saw, .. }) if saw.iter().any(Volume::is_claim))
    };
    let is_unread =
        |name: &str| evidence.members.get(name).is_some_and(|one| one.data.value().is_none());
    let has_moved = |name: &MemberName| {
        let known = row.marks.get(name)?;
        // one look that is believed makes theirs the history that all others are held against
        let Some(data) = evidence.members.get(name)?.data.value() else {
            return Some(was_behind || is_pod(name));
        };
        Some(data.mark.as_ref()? != known && (data.unopened || was_behind))
    };
    let moved = set.voters().filter(|(name, now)| {
        row.voters.members.get(*name).is_some_and(|then| then.id == now.id)
            && (has_moved(name) == Some(true) || row.was_rolled_back(name))
            && !words.get(*name).is_some_and(|word| word.is_given(evidence.at))
    });
    let moved: Vec<&str> = moved.map(|(name, _)| name.as_str()).collect();
    // whoever takes the one with the old data for dead removes it; one that is left alone on purpose is no majority
    (moved.len() > set.voters().count().max(row.voters.voters().count()) / 2).then(|| {
        if !was_behind && moved.iter().any(|name| is_unread(name)) {
            return format!(
                "no read is trusted until the API server confirms that {} still have their volumes; check the API \
                 server and quorate's RBAC role",
                text::list(&moved)
            );
        }
        format!(
            "{} vote under their old IDs with different data and are not trusted: writes that they acknowledge are \
             lost if a member with the old data becomes leader; stop the clients, save these members' data, then \
             stop them and rebuild or restore, or if the data is intended, use `quorate attest --despite-data` on \
             every voter",
            text::list(&moved)
        )
    })
}

/// That another machine, under the name of the host, shows nothing of the member proves nothing of the one
/// that has it.
fn hear_another(readings: &mut MemberEvidence, now: Option<Uuid>, then: Uuid) {
    let now = now.map_or("unknown".into(), |now| now.as_simple().to_string());
    let said = format!(
        "{} (machine ID {now}) may not be the machine that the member ran on ({})",
        readings.host,
        then.as_simple()
    );
    if readings.process.value() == Some(&None) {
        silence(&mut readings.process, Cause::Unearned, said.clone());
    }
    if readings.data.value().is_some_and(|data| data.state != DataState::Present) {
        silence(&mut readings.data, Cause::Unearned, said);
    }
}

/// The members of whom a process is shown that is another one's: that is no sign of life of theirs.
fn crossed<'l>(
    members: &Members,
    listed: impl Fn(&MemberName) -> Option<&'l ListedMember>,
) -> BTreeMap<MemberName, String> {
    let crossed = members.iter().filter_map(|(name, readings)| {
        let process = readings.process.value()?.as_ref()?;
        let other = whose(process, name, listed(name)?, members)?;
        let (host, pid) = (&readings.host, process.pid);
        Some((name.clone(), format!("{host} reports process {pid}, but it {other}")))
    });
    crossed.collect()
}

/// Why the data of a member that does not run is not what that member had: a start on it would bring
/// back somebody who forgot what it promised, or a second member of one id.
fn strange(
    reading: &Reading<Data>,
    known: Option<&Standing<Vec<Volume>>>,
    id: Option<EtcdId>,
) -> Option<(Cause, String)> {
    let data = reading.value().filter(|data| data.state == DataState::Present)?;
    if let Some(owner) = data.owner.filter(|owner| id.is_some_and(|id| id != *owner)) {
        let said = format!("{ANOTHERS} ({owner}) is in its data directory");
        return Some((Cause::Unearned, said));
    }
    match known {
        Some(Standing::Earned { saw, .. }) => Some((Cause::Unmounted, data.strays_from(saw)?)),
        Some(Standing::Wrong { .. }) | None => None,
    }
}

/// A volume that has taken the place of the member's own, which is gone, holds nothing of the member: whatever
/// runs on it has forgotten what that one promised.
fn hear_new_volume(readings: &mut MemberEvidence, known: Option<&Standing<Vec<Volume>>>) {
    let (Answer::Known(data), Some(Standing::Earned { saw, .. })) =
        (&mut readings.data.answer, known)
    else {
        return;
    };
    if data.unopened
        && data.state == DataState::Present
        && data.fate(saw) == Ok(Permanence::DiskGone)
    {
        data.state = DataState::Empty;
    }
}

fn hear_data(reading: &mut Reading<Data>, known: Option<&Standing<Vec<Volume>>>, host: &HostName) {
    let Some(data) = reading.value() else { return };
    let is_there = data.state == DataState::Present;
    let fate = match known {
        Some(Standing::Earned { saw, .. }) => data.fate(saw),
        Some(Standing::Wrong { .. }) | None => {
            if !is_there {
                let said = format!("its data directory on {host} is {}", data.state.label());
                doubt(reading, known, &said);
            }
            return;
        }
    };
    match fate {
        Ok(proves) => prove(reading, proves),
        Err(_) if is_there => {}
        Err(why) => silence(reading, Cause::Unmounted, format!("{why} on {host}")),
    }
}

/// Makes a no unknown that was not earned.
fn doubt<T, S>(reading: &mut Reading<T>, standing: Option<&Standing<S>>, said: &str) {
    let why = match standing {
        Some(Standing::Earned { .. }) => return,
        Some(Standing::Wrong { .. }) => "also reported while the member was serving",
        None => "this source never saw the member serving",
    };
    silence(reading, Cause::Unearned, format!("{said} (ignored: {why})"));
}

fn silence<T>(reading: &mut Reading<T>, cause: Cause, mut detail: String) {
    detail.shrink_to_fit();
    reading.answer = Answer::Unknown { cause, detail: detail.into() };
}

fn prove(reading: &mut Reading<Data>, proves: Permanence) {
    if let Answer::Known(data) = &mut reading.answer {
        data.proves = Some(proves);
    }
}

impl Data {
    /// What it proves that the member's data is not in it, by where that data lay while the member
    /// served; the error says which volume is not there.
    fn fate(&self, lay: &[Volume]) -> Result<Permanence, String> {
        let missing: Vec<&Volume> =
            lay.iter().filter(|volume| !self.volumes.contains(volume)).collect();
        if missing.is_empty() && self.volumes.iter().all(|volume| lay.contains(volume)) {
            return Ok(Permanence::DataGone);
        }
        let Some(first) = missing.first() else {
            return Err("another file system is mounted over its data".into());
        };
        if missing.iter().all(|volume| self.replaces(volume)) {
            return Ok(Permanence::DiskGone);
        }
        let is_taken = self.volumes.iter().any(|volume| volume.mount == first.mount);
        let mount = &first.mount;
        Err(if is_taken {
            format!("the file system that held its data may not be the one mounted at {mount}")
        } else {
            format!("the file system that held its data is not mounted at {mount}")
        })
    }

    /// Why the directory is not where the member's data lay, if it is not: that volume may yet be mounted.
    fn strays_from(&self, lay: &[Volume]) -> Option<String> {
        if self.lies_as(lay) { None } else { self.fate(lay).err() }
    }

    /// Whether it may lie where it lay: on what is mounted at the same places. What has no lasting name
    /// may be the same after a boot.
    fn lies_as(&self, lay: &[Volume]) -> bool {
        let is_same = |one: &Volume, other: &Volume| {
            let names = (&one.file_system, &other.file_system);
            let tells = matches!(names, (FileSystem::Lasting(_), FileSystem::Lasting(_)));
            one.mount == other.mount && (!tells || names.0 == names.1)
        };
        let all_in = |some: &[Volume], others: &[Volume]| {
            some.iter().all(|one| others.iter().any(|other| is_same(one, other)))
        };
        all_in(lay, &self.volumes) && all_in(&self.volumes, lay)
    }

    /// Whether another file system stands in a volume's place, and the old one on no device.
    fn replaces(&self, volume: &Volume) -> bool {
        let FileSystem::Lasting(old) = &volume.file_system else { return false };
        let in_place = self.volumes.iter().find(|one| one.mount == volume.mount);
        let is_other =
            in_place.is_some_and(|one| matches!(one.file_system, FileSystem::Lasting(_)));
        is_other && self.attached.as_ref().is_some_and(|all| !all.contains(old))
    }
}

/// A vantage that denies a member while that serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// The member.
    pub member: MemberName,
    /// Who denies it.
    pub vantage: Vantage,
    /// What it says.
    pub said: String,
}

impl Observed {
    /// Whether its host showed a member's process while that served. What was earned about a member that
    /// was removed says nothing of the one that replaced it.
    pub fn is_shown(&self, name: &MemberName, listed: Option<&ListedMember>) -> bool {
        let known = self.vantages.get(name).and_then(|known| known.process.as_ref());
        let id = self.voters.members.get(name).map(|listed| listed.id);
        id == listed.map(|listed| listed.id) && matches!(known, Some(Standing::Earned { .. }))
    }

    /// The machine that answers in the place of the one on which a member served, and that one.
    pub fn another_machine(&self, name: &MemberName, evidence: &Evidence) -> Option<(Uuid, Uuid)> {
        let then = self.vantages.get(name)?.machine?;
        let host = &evidence.members.get(name)?.host;
        let now = evidence.hosts.get(host)?.machine.filter(|now| *now != then)?;
        Some((now, then))
    }

    /// The vantages that denied a member when it was last seen to serve.
    pub fn contradictions(&self) -> Vec<Contradiction> {
        fn said<T>(standing: Option<&Standing<T>>) -> Option<(&String, Time)> {
            match standing {
                Some(Standing::Wrong { said, since }) => Some((said, *since)),
                Some(Standing::Earned { .. }) | None => None,
            }
        }
        let all = self.vantages.iter().flat_map(|(member, known)| {
            let up = said(known.up.as_ref()).filter(|(_, since)| self.at.since(*since) >= SCRAPES);
            let all = [
                (Vantage::Host, said(known.process.as_ref())),
                (Vantage::Host, said(known.data.as_ref())),
                (Vantage::Network, said(known.metrics.as_ref())),
                (Vantage::Prometheus, up),
            ];
            all.into_iter().filter_map(move |(vantage, said)| {
                let said = said?.0.clone();
                Some(Contradiction { member: member.clone(), vantage, said })
            })
        });
        all.collect()
    }

    /// Whether some vantage has yet to be heard of a member that serves: it is asked again soon.
    pub fn has_unheard(&self, evidence: &Evidence) -> bool {
        let mut known = self.vantages.iter();
        known.any(|(name, known)| {
            evidence.members.get(name).is_some_and(|readings| !known.is_complete(readings))
        })
    }
}

#[cfg(test)]
mod tests;

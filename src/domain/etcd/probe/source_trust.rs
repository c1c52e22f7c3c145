//! Trusts a source's report that a member is gone only if that source saw the member while it served.
//!
//! A misconfigured source finds nothing, which does not prove a loss. A source that reported a serving member as gone
//! is known to be misconfigured. A positive report needs no history, but must identify the right member.

use std::{collections::BTreeMap, time::Duration};

use uuid::Uuid;

pub use super::source_config::probe_config_hashes;
use super::{
    evidence::{
        Attestation, DataDirReading, DataState, EtcdEvidence, EvidenceByMember, LastKnownState,
        ListedMember, MemberEvidence, Permanence, Process,
    },
    reading::{Reading, ReadingValue, SourceKind, UnknownReadingCause},
    source_history::{FileSystemId, MemberSourceTrust, SourceTrust, Volume},
};
use crate::{
    base::{
        id::{EtcdId, HostName, MemberName},
        text,
        time::Time,
    },
    etcd::verdict::Lineage,
};

/// How long Prometheus must report a serving member as down before it counts as wrong. Its data lags by a scrape, so it
/// can still show an outage that has ended.
const SCRAPE_LAG_TOLERANCE: Duration = Duration::from_mins(3);

impl Reading<DataDirReading> {
    /// Whether the reading is unknown because the directory holds another member's data.
    pub fn is_other_members_data(&self) -> bool {
        self.is_foreign_data && self.value().is_none()
    }
}

impl MemberSourceTrust {
    /// Records for each source whether it sees a member that is known to be serving.
    pub fn from_serving_member(
        name: &MemberName,
        listed: &ListedMember,
        evidence: &EtcdEvidence,
    ) -> Option<Self> {
        let (members, at) = (&evidence.members, evidence.at);
        let readings = members.get(name)?;
        let host = &readings.host;
        let process = readings.process.value().map(|process| match process {
            None => contradicted_source(format!("{host} reports no process for {name}"), at),
            Some(process) => match foreign_process_reason(process, name, listed, members) {
                None => trusted_source(process.pid, at),
                Some(reason) => {
                    let pid = process.pid;
                    contradicted_source(
                        format!("{host} reports process {pid} for {name}, but it {reason}"),
                        at,
                    )
                }
            },
        });
        let data = readings.data.value().map(|data| match (data.state, data.owner) {
            (DataState::Present, Some(owner)) if owner != listed.id => contradicted_source(
                format!(
                    "the data directory of {name} on {host} belongs to another member ({owner})"
                ),
                at,
            ),
            (DataState::Present, _) => trusted_source(data.volumes.clone(), at),
            (DataState::Missing | DataState::Empty, _) => {
                let state = data.state.label();
                contradicted_source(
                    format!("the data directory of {name} on {host} is {state}"),
                    at,
                )
            }
        });
        let id = readings.metrics.value().and_then(|metrics| metrics.member_id);
        let metrics = id.map(|id| {
            let text = || format!("another member responds at the metrics URL of {name} ({id})");
            if id == listed.id { trusted_source((), at) } else { contradicted_source(text(), at) }
        });
        let up = readings.up.value().map(|up| {
            let text = || format!("Prometheus cannot scrape {name}");
            if *up { trusted_source((), at) } else { contradicted_source(text(), at) }
        });
        let is_process_seen = matches!(process, Some(SourceTrust::Trusted { .. }));
        let machine =
            evidence.hosts.get(host).filter(|_| is_process_seen).and_then(|host| host.machine);
        Some(Self { process, data, metrics, up, machine })
    }

    /// Whether every configured source has given a reading while the member served.
    fn covers_all_sources(&self, readings: &MemberEvidence) -> bool {
        (self.process.is_some() || !readings.process.was_attempted())
            && (self.data.is_some() || !readings.data.was_attempted())
            && (self.metrics.is_some() || !readings.metrics.was_attempted())
            && (self.up.is_some() || !readings.up.was_attempted())
    }
}

fn trusted_source<T>(reading: T, since: Time) -> SourceTrust<T> {
    SourceTrust::Trusted { reading, since }
}

fn contradicted_source<T>(report: String, since: Time) -> SourceTrust<T> {
    SourceTrust::Misconfigured { report, since }
}

/// Explains why a process is not this member's, if so. Its `--name` decides. Without that flag, a process that is also
/// reported for another member is rejected.
fn foreign_process_reason(
    process: &Process,
    name: &MemberName,
    listed: &ListedMember,
    members: &EvidenceByMember,
) -> Option<String> {
    if let Some(etcd_name) = name_argument(process).filter(|_| !listed.name.is_empty()) {
        return (etcd_name != listed.name).then(|| format!("belongs to {etcd_name}"));
    }
    let is_same = |other: &MemberEvidence| {
        let other = other.process.value().and_then(Option::as_ref);
        let pid_and_start_time = |process: &Process| (process.pid, process.started_at);
        process.started_at.is_some()
            && other.map(pid_and_start_time) == Some(pid_and_start_time(process))
    };
    let mut others = members.iter().filter(|(other, _)| *other != name);
    others
        .find(|(_, other)| is_same(other))
        .map(|(other, _)| format!("is also reported for {other}"))
}

/// The `--name` argument of an etcd process.
fn name_argument(process: &Process) -> Option<&str> {
    let mut args = process.argv.iter();
    while let Some(arg) = args.next() {
        let flag = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-'));
        match flag.and_then(|flag| flag.strip_prefix("name")) {
            Some("") => return args.next().map(String::as_str),
            Some(value) if value.starts_with('=') => return value.get(1..),
            Some(_) | None => {}
        }
    }
    None
}

/// Changes untrusted readings to unknown: negative reports from sources that did not see the member serving, and
/// readings of another member.
///
/// Also sets `DataDirReading::proven_permanence`, and discards a linearizable read from pods whose volumes are unknown.
/// `attestations` holds the operators' attestations, which can make a replacement machine trusted.
#[must_use]
pub fn discard_untrusted_readings(
    mut evidence: EtcdEvidence,
    last_known: Option<&LastKnownState>,
    attestations: &BTreeMap<MemberName, Attestation>,
) -> EtcdEvidence {
    let unconfirmed =
        last_known.and_then(|stored| unconfirmed_volumes_reason(&evidence, stored, attestations));
    let stored_list = last_known.map(|stored| &stored.quorum_read.members);
    let current_list = evidence.quorum_read.as_ref().map(|read| &read.members);
    let listed = |name: &MemberName| {
        [current_list, stored_list].map(|list| list.and_then(|list| list.get(name)))
    };
    let foreign_processes = members_with_foreign_process(&evidence.members, |name| {
        listed(name).into_iter().flatten().next()
    });
    for (name, readings) in &mut evidence.members {
        let [listed_now, listed_before] = listed(name);
        // Trust gained for a removed member does not carry over to its replacement.
        let has_same_id =
            listed_now.is_none_or(|now| listed_before.is_some_and(|before| before.id == now.id));
        let trust =
            last_known.filter(|_| has_same_id).and_then(|stored| stored.source_trust.get(name));
        let trust = trust.cloned().unwrap_or_default();
        let (id, host) =
            (listed_now.or(listed_before).map(|listed| listed.id), readings.host.clone());
        let machine = evidence.hosts.get(&host).and_then(|host| host.machine);
        let attestation =
            attestations.get(name).filter(|attestation| attestation.is_valid_at(evidence.at));
        let is_attested_new_machine = machine.is_some()
            && machine == attestation.and_then(|attestation| attestation.new_machine);
        if let Some(old_machine) =
            trust.machine.filter(|old| machine != Some(*old) && !is_attested_new_machine)
        {
            discard_other_machine_readings(readings, machine, old_machine);
        }
        if readings.process.value() == Some(&None) {
            let report = format!("{host} reports no process for it");
            discard_unless_trusted(&mut readings.process, trust.process.as_ref(), &report);
        }
        if let Some(report) = foreign_processes.get(name).cloned() {
            mark_unknown(&mut readings.process, UnknownReadingCause::UntrustedSource, report);
        }
        if readings.up.value() == Some(&false) {
            let report = "Prometheus cannot scrape it";
            discard_unless_trusted(&mut readings.up, trust.up.as_ref(), report);
        }
        let metrics_member_id = readings.metrics.value().and_then(|metrics| metrics.member_id);
        if metrics_member_id.is_some() && id.is_some() && metrics_member_id != id {
            let report = "another member responds at its metrics URL";
            discard_unless_trusted(&mut readings.metrics, trust.metrics.as_ref(), report);
        }
        mark_replacement_volume_empty(readings, trust.data.as_ref());
        let is_running =
            readings.client.value().is_some() || matches!(readings.process.value(), Some(Some(_)));
        if !is_running {
            discard_misplaced_data(&mut readings.data, trust.data.as_ref(), id, &host);
        }
        let former_volumes = last_known
            .and_then(|stored| stored.former_volumes.get(name))
            .filter(|_| !trust.is_data_source_trusted());
        if readings.client.value().is_none()
            && let Some(report) = former_volumes.and_then(|former_volumes| {
                readings.data.value()?.volume_mismatch_reason(former_volumes)
            })
        {
            let report = format!("{report} on {host}");
            mark_unknown(&mut readings.data, UnknownReadingCause::Unmounted, report);
        }
        assess_missing_data(&mut readings.data, trust.data.as_ref(), &host);
    }
    if let Some(report) = unconfirmed {
        (evidence.quorum_read, evidence.read_error) = (None, Some(report));
    }
    evidence
}

/// Explains why the linearizable read is not trusted yet, if it is unknown whether most pods still have their volumes.
///
/// Pods without their data can elect a leader among themselves and reach any revision, so a single probe that missed
/// the volumes could store the wrong history as the known one. Attested voters are not counted.
fn unconfirmed_volumes_reason(
    evidence: &EtcdEvidence,
    stored: &LastKnownState,
    attestations: &BTreeMap<MemberName, Attestation>,
) -> Option<String> {
    let read = evidence.quorum_read.as_ref()?;
    let is_pod = |name: &MemberName| {
        let data = stored.source_trust.get(name).and_then(|trust| trust.data.as_ref());
        matches!(data, Some(SourceTrust::Trusted { reading, .. }) if reading.iter().any(Volume::is_claim))
    };
    let is_unread =
        |name: &MemberName| evidence.members.get(name).is_some_and(|it| it.data.value().is_none());
    let unconfirmed = read.voters().filter(|(name, now)| {
        stored.quorum_read.members.get(*name).is_some_and(|then| then.id == now.id)
            && is_pod(name)
            && stored.wal_identities.contains_key(*name)
            && (is_unread(name) || stored.has_same_wal(evidence, name) == Some(false))
            && !attestations
                .get(*name)
                .is_some_and(|attestation| attestation.is_valid_at(evidence.at))
    });
    let unconfirmed: Vec<&MemberName> = unconfirmed.map(|(name, _)| name).collect();
    // A read that is known to be of another history is left to the verdict, which gives a clearer reason.
    let is_undecided = unconfirmed.len()
        > read.voters().count().max(stored.quorum_read.voters().count()) / 2
        && !matches!(Lineage::classify(evidence, stored, &[]), Lineage::Broken(_));
    is_undecided.then(|| {
        format!(
            "no read is trusted until the API server confirms that {} still have their volumes; check the API server \
             and quorate's RBAC role",
            text::list(&unconfirmed)
        )
    })
}

/// Discards the "no process" and "no data" reports of a different machine under the host's name. They say nothing about
/// the machine that the member ran on.
fn discard_other_machine_readings(
    readings: &mut MemberEvidence,
    machine: Option<Uuid>,
    old_machine: Uuid,
) {
    let machine = machine.map_or("unknown".into(), |machine| machine.as_simple().to_string());
    let report = format!(
        "{} (machine ID {machine}) may not be the machine that the member ran on ({})",
        readings.host,
        old_machine.as_simple()
    );
    if readings.process.value() == Some(&None) {
        mark_unknown(&mut readings.process, UnknownReadingCause::UntrustedSource, report.clone());
    }
    if readings.data.value().is_some_and(|data| data.state != DataState::Present) {
        mark_unknown(&mut readings.data, UnknownReadingCause::UntrustedSource, report);
    }
}

/// The members whose process reading belongs to another member, each with the reason. Such a process is not a sign of
/// life.
fn members_with_foreign_process<'l>(
    members: &EvidenceByMember,
    listed: impl Fn(&MemberName) -> Option<&'l ListedMember>,
) -> BTreeMap<MemberName, String> {
    let foreign = members.iter().filter_map(|(name, readings)| {
        let process = readings.process.value()?.as_ref()?;
        let reason = foreign_process_reason(process, name, listed(name)?, members)?;
        let (host, pid) = (&readings.host, process.pid);
        Some((name.clone(), format!("{host} reports process {pid}, but it {reason}")))
    });
    foreign.collect()
}

/// Discards the reading of a stopped member's data if that data is not its own. Starting the member would create a
/// voter without its raft state, or two members with one ID.
fn discard_misplaced_data(
    reading: &mut Reading<DataDirReading>,
    trust: Option<&SourceTrust<Vec<Volume>>>,
    id: Option<EtcdId>,
    host: &HostName,
) {
    let Some(data) = reading.value().filter(|data| data.state == DataState::Present) else {
        return;
    };
    if let Some(owner) = data.owner.filter(|owner| id.is_some_and(|id| id != *owner)) {
        let report = format!("another member's data ({owner}) is in its data directory on {host}");
        mark_unknown(reading, UnknownReadingCause::UntrustedSource, report);
        reading.is_foreign_data = true;
    } else if let Some(SourceTrust::Trusted { reading: known_volumes, .. }) = trust
        && let Some(report) = data.volume_mismatch_reason(known_volumes)
    {
        mark_unknown(reading, UnknownReadingCause::Unmounted, format!("{report} on {host}"));
    }
}

/// Marks a pod's volume as empty if it replaces the member's original volume and the original is gone. The replacement
/// has none of the member's raft state.
fn mark_replacement_volume_empty(
    readings: &mut MemberEvidence,
    trust: Option<&SourceTrust<Vec<Volume>>>,
) {
    let (ReadingValue::Known(data), Some(SourceTrust::Trusted { reading, .. })) =
        (&mut readings.data.answer, trust)
    else {
        return;
    };
    if data.is_only_volume_checked
        && data.state == DataState::Present
        && data.permanence_if_missing(reading) == Ok(Permanence::DiskGone)
    {
        data.state = DataState::Empty;
    }
}

/// Records which permanent loss missing data would prove. If data is missing and that proves nothing, changes the
/// reading to unknown.
fn assess_missing_data(
    reading: &mut Reading<DataDirReading>,
    trust: Option<&SourceTrust<Vec<Volume>>>,
    host: &HostName,
) {
    let Some(data) = reading.value() else { return };
    let is_present = data.state == DataState::Present;
    let outcome = match trust {
        Some(SourceTrust::Trusted { reading: known_volumes, .. }) => {
            data.permanence_if_missing(known_volumes)
        }
        Some(SourceTrust::Misconfigured { .. }) | None => {
            if !is_present {
                let report = format!("its data directory on {host} is {}", data.state.label());
                discard_unless_trusted(reading, trust, &report);
            }
            return;
        }
    };
    match outcome {
        Ok(permanence) => set_proven_permanence(reading, permanence),
        Err(_) if is_present => {}
        Err(why) => {
            mark_unknown(reading, UnknownReadingCause::Unmounted, format!("{why} on {host}"));
        }
    }
}

/// Changes a negative reading to unknown unless its source saw the member serving.
fn discard_unless_trusted<T, S>(
    reading: &mut Reading<T>,
    trust: Option<&SourceTrust<S>>,
    report: &str,
) {
    let why = match trust {
        Some(SourceTrust::Trusted { .. }) => return,
        Some(SourceTrust::Misconfigured { .. }) => "also reported while the member was serving",
        None => "this source never saw the member serving",
    };
    mark_unknown(
        reading,
        UnknownReadingCause::UntrustedSource,
        format!("{report} (ignored: {why})"),
    );
}

fn mark_unknown<T>(reading: &mut Reading<T>, cause: UnknownReadingCause, mut detail: String) {
    detail.shrink_to_fit();
    reading.answer = ReadingValue::Unknown { cause, detail: detail.into() };
}

fn set_proven_permanence(reading: &mut Reading<DataDirReading>, permanence: Permanence) {
    if let ReadingValue::Known(data) = &mut reading.answer {
        data.proven_permanence = Some(permanence);
    }
}

impl DataDirReading {
    /// The kind of permanent loss that is proven if the data is missing, judged by comparing the current volumes with
    /// those that held the data (`known_volumes`). An `Err` explains why the data may only be unmounted or hidden by
    /// another mount.
    fn permanence_if_missing(&self, known_volumes: &[Volume]) -> Result<Permanence, String> {
        let missing: Vec<&Volume> =
            known_volumes.iter().filter(|volume| !self.volumes.contains(volume)).collect();
        if missing.is_empty() && self.volumes.iter().all(|volume| known_volumes.contains(volume)) {
            return Ok(Permanence::DataGone);
        }
        let Some(first) = missing.first() else {
            return Err("another file system is mounted over its data".into());
        };
        if missing.iter().all(|volume| self.has_replaced_volume(volume)) {
            return Ok(Permanence::DiskGone);
        }
        let is_mount_point_in_use = self.volumes.iter().any(|volume| volume.mount == first.mount);
        let mount = &first.mount;
        Err(if is_mount_point_in_use {
            format!("the file system that held its data may not be the one mounted at {mount}")
        } else {
            format!("the file system that held its data is not mounted at {mount}")
        })
    }

    /// Explains why the directory is not on the volumes that held the data, if those may still be mounted later.
    fn volume_mismatch_reason(&self, known_volumes: &[Volume]) -> Option<String> {
        if self.may_be_on_volumes(known_volumes) {
            None
        } else {
            self.permanence_if_missing(known_volumes).err()
        }
    }

    /// Whether the directory may be on the same volumes as before. A file system without a persistent ID is matched by
    /// mount point alone, since its ID changes at boot.
    fn may_be_on_volumes(&self, known_volumes: &[Volume]) -> bool {
        let is_same = |one: &Volume, other: &Volume| {
            let ids = (&one.file_system, &other.file_system);
            let are_ids_persistent =
                matches!(ids, (FileSystemId::Persistent(_), FileSystemId::Persistent(_)));
            one.mount == other.mount && (!are_ids_persistent || ids.0 == ids.1)
        };
        let all_in = |some: &[Volume], others: &[Volume]| {
            some.iter().all(|one| others.iter().any(|other| is_same(one, other)))
        };
        all_in(known_volumes, &self.volumes) && all_in(&self.volumes, known_volumes)
    }

    /// Whether another file system is mounted in place of `volume`, and the old one is on none of the host's devices.
    fn has_replaced_volume(&self, volume: &Volume) -> bool {
        let FileSystemId::Persistent(old) = &volume.file_system else { return false };
        let in_place = self.volumes.iter().find(|current| current.mount == volume.mount);
        let has_persistent_id = in_place
            .is_some_and(|current| matches!(current.file_system, FileSystemId::Persistent(_)));
        has_persistent_id
            && self.attached_file_systems.as_ref().is_some_and(|attached| !attached.contains(old))
    }
}

/// A source that reported a serving member as absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceContradiction {
    /// The member.
    pub member: MemberName,
    /// The kind of source.
    pub source: SourceKind,
    /// The source's report.
    pub report: String,
}

impl LastKnownState {
    /// Whether the host saw a member's process while it served. This does not carry over to a replacement with a new
    /// ID.
    pub fn is_process_source_trusted(
        &self,
        name: &MemberName,
        listed: Option<&ListedMember>,
    ) -> bool {
        let trust = self.source_trust.get(name).and_then(|trust| trust.process.as_ref());
        let id = self.quorum_read.members.get(name).map(|listed| listed.id);
        id == listed.map(|listed| listed.id) && matches!(trust, Some(SourceTrust::Trusted { .. }))
    }

    /// The current and the previous machine ID, if the member's host is no longer the machine that it served on.
    pub fn changed_machine_ids(
        &self,
        name: &MemberName,
        evidence: &EtcdEvidence,
    ) -> Option<(Uuid, Uuid)> {
        let previous = self.source_trust.get(name)?.machine?;
        let host = &evidence.members.get(name)?.host;
        let current = evidence.hosts.get(host)?.machine.filter(|current| *current != previous)?;
        Some((current, previous))
    }

    /// The sources that reported a member as absent when it was last seen serving.
    pub fn source_contradictions(&self) -> Vec<SourceContradiction> {
        fn contradicting_report<T>(trust: Option<&SourceTrust<T>>) -> Option<(&String, Time)> {
            match trust {
                Some(SourceTrust::Misconfigured { report, since }) => Some((report, *since)),
                Some(SourceTrust::Trusted { .. }) | None => None,
            }
        }
        let all = self.source_trust.iter().flat_map(|(member, trust)| {
            let up = contradicting_report(trust.up.as_ref())
                .filter(|(_, since)| self.at.since(*since) >= SCRAPE_LAG_TOLERANCE);
            let all = [
                (SourceKind::Host, contradicting_report(trust.process.as_ref())),
                (SourceKind::Host, contradicting_report(trust.data.as_ref())),
                (SourceKind::Network, contradicting_report(trust.metrics.as_ref())),
                (SourceKind::Prometheus, up),
            ];
            all.into_iter().filter_map(move |(source, report)| {
                let report = report?.0.clone();
                Some(SourceContradiction { member: member.clone(), source, report })
            })
        });
        all.collect()
    }

    /// Whether a configured source has given no reading yet for a serving member. The next full probe then comes early.
    pub fn has_unverified_source(&self, evidence: &EtcdEvidence) -> bool {
        let mut members = self.source_trust.iter();
        members.any(|(name, trust)| {
            evidence.members.get(name).is_some_and(|readings| !trust.covers_all_sources(readings))
        })
    }
}

#[cfg(test)]
mod tests;

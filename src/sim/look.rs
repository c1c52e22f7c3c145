//! Probes the model, and returns the readings that the real sources would give.

use std::sync::Arc;

use super::{
    storage::DB_QUOTA_BYTES,
    world::{
        ETCD_VERSION, FORKED_HISTORY, SimClusterModel, SimMachine, SimMemberData, SimProcess,
        UNMOUNTED_DATA_KEY,
    },
};
use quorate_domain::{
    base::{
        id::{EtcdId, HostName, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::{
        health::versions::{Tool, Toolset, Toolsets},
        probe::{
            evidence::{
                ControlReading, DataDirReading, DataState, EtcdEvidence, HostEvidence,
                ListedMember, MemberEvidence, MemberStatus, MetricsView, PeerPortReading, Process,
                QuorumRead,
            },
            exit::MemberExit,
            reading::{Reading, UnknownReadingCause},
            source_history::{FileSystemId, Volume},
        },
    },
};

/// Probes all members and hosts.
pub(super) fn probe_cluster(world: &SimClusterModel, at: Time) -> EtcdEvidence {
    let asked = || world.machines.iter().filter(|(name, _)| !is_known_only_by_url(name));
    let members =
        asked().map(|(name, machine)| (name.clone(), probe_member(world, name, machine, at)));
    let hosts = asked().map(|(name, machine)| {
        let free_bytes = machine.reachable.then_some(1 << 40);
        let reachable = machine.reachable && machine.is_managed;
        (host_name_of(name), HostEvidence { reachable, free_bytes, machine: None })
    });
    let led = world.memberships.keys().filter(|id| !world.blind && world.cluster_has_leader(**id));
    let mut rivals: Vec<_> = led.filter_map(|id| voter_set(world, *id, at)).collect();
    let voters = if rivals.len() == 1 { rivals.pop() } else { None };
    let evidence = EtcdEvidence {
        cluster: world.cluster.clone(),
        at,
        control: world
            .control_targets
            .iter()
            .map(|&(target, answers)| ControlReading {
                target: target.into(),
                reachable: answers && !world.blind,
            })
            .collect(),
        members: members.collect(),
        hosts: hosts.collect(),
        certificates: Vec::new(),
        quorum_read: voters,
        read_error: rivals
            .first()
            .map(|_| "the members form two clusters, each with its own leader".into()),
        was_read_rejected: false,
        split_reads: rivals,
        discovered: None,
        claims: world.claim_at(at).into_iter().collect(),
        local_lists: SmallMap::default(),
        client_metrics: SmallMap::default(),
        hashes: None,
    };
    world.certificates.apply_to(evidence)
}

/// The result of a probe in which every source times out.
pub(super) fn timed_out_evidence(world: &SimClusterModel, at: Time) -> EtcdEvidence {
    let mut seen = probe_cluster(world, at);
    seen.control.iter_mut().for_each(|control| control.reachable = false);
    seen.hosts.values_mut().for_each(|host| (host.reachable, host.free_bytes) = (false, None));
    (seen.quorum_read, seen.split_reads, seen.read_error) = (None, Vec::new(), None);
    let (cause, detail, took) =
        (UnknownReadingCause::Timeout, "no response from any source (simulated)", 1);
    for member in seen.members.values_mut() {
        member.client = Reading::unknown(cause, detail, at, took);
        member.peer = Reading::unknown(cause, detail, at, took);
        member.metrics = Reading::unknown(cause, detail, at, took);
        member.process = Reading::unknown(cause, detail, at, took);
        member.data = Reading::unknown(cause, detail, at, took);
        member.up = Reading::unknown(cause, detail, at, took);
    }
    seen
}

/// The host of a member.
pub(super) fn host_name_of(member: &MemberName) -> HostName {
    format!("h-{member}").into()
}

/// The peer URL of a member.
pub(super) fn peer_url(member: &MemberName) -> String {
    if is_known_only_by_url(member) { member.to_string() } else { format!("http://{member}:2380") }
}

/// Whether a member is known only by its peer URL, because it is not in the inventory.
fn is_known_only_by_url(member: &MemberName) -> bool {
    member.as_str().contains("://")
}

pub(super) fn listed_members(
    world: &SimClusterModel,
    cluster: EtcdId,
) -> SmallMap<MemberName, ListedMember> {
    let members = world.memberships.get(&cluster).into_iter().flatten();
    members
        .map(|(id, entry)| {
            let started = (!world.unstarted.contains(id)).then_some(&entry.name);
            let listed = ListedMember {
                id: *id,
                name: started.map_or_default(ToString::to_string),
                peer_urls: vec![peer_url(&entry.name)],
                client_urls: started.iter().map(|name| format!("http://{name}:2379")).collect(),
                learner: entry.learner,
            };
            (entry.name.clone(), listed)
        })
        .collect()
}

/// The simulated Raft index: one entry for each write since the log began, plus a few that wrote no key.
fn simulated_raft_index(world: &SimClusterModel, cluster: EtcdId, revision: i64) -> u64 {
    u64::try_from(revision - world.restored_at.get(&cluster).unwrap_or(&0)).unwrap_or(0) + 7
}

fn voter_set(world: &SimClusterModel, cluster_id: EtcdId, began: Time) -> Option<QuorumRead> {
    let (from, _) = world.leader(cluster_id)?;
    let revision = world.machines.get(&from)?.data.as_ref()?.revision;
    let index = simulated_raft_index(world, cluster_id, revision);
    let members = Arc::new(listed_members(world, cluster_id));
    Some(QuorumRead { cluster_id, members, began, revision, index, term: 2, from })
}

fn probe_member(
    world: &SimClusterModel,
    name: &MemberName,
    machine: &SimMachine,
    at: Time,
) -> MemberEvidence {
    let silence =
        if world.blind || !machine.reachable { Some(UnknownReadingCause::Timeout) } else { None };
    let host_silence = (!machine.reachable).then_some(UnknownReadingCause::Timeout);
    let runs = machine.process.as_ref().filter(|process| !process.hung).zip(machine.data.as_ref());
    let network = |answers: bool| match (silence, answers) {
        (Some(cause), _) => Err(cause),
        (None, true) => Ok(()),
        (None, false) => Err(if machine.process.is_some() {
            UnknownReadingCause::Timeout
        } else {
            UnknownReadingCause::Refused
        }),
    };
    let speaks = runs.filter(|(process, _)| !process.silent);
    MemberEvidence {
        host: host_name_of(name),
        client: reading_or_unknown(network(speaks.is_some()), at, || {
            speaks.map(|(_, data)| member_status(world, name, data))
        }),
        peer: reading_or_unknown(network(runs.is_some()), at, || {
            runs.map(|(_, data)| peer_view(world, data))
        }),
        metrics: reading_or_unknown(network(runs.is_some()), at, || {
            runs.map(|(_, data)| metrics_view(world, name, data, at))
        }),
        process: reading_or_unknown(host_silence.map_or(Ok(()), Err), at, || {
            let found = machine.process.as_ref().map(|running| process_reading(machine, running));
            machine.is_managed.then_some(found)
        }),
        data: reading_or_unknown(host_silence.map_or(Ok(()), Err), at, || {
            Some(data_reading(machine))
        }),
        up: reading_or_unknown(Ok(()), at, || {
            machine.is_scraped.then_some(machine.reachable && runs.is_some())
        }),
        masked: machine.reachable && machine.process.is_none() && machine.masked,
        scraped_free_bytes: None,
    }
}

fn reading_or_unknown<T>(
    asked: Result<(), UnknownReadingCause>,
    at: Time,
    answer: impl FnOnce() -> Option<T>,
) -> Reading<T> {
    match asked.and_then(|()| answer().ok_or(UnknownReadingCause::Timeout)) {
        Ok(value) => Reading::known(value, at, 1),
        Err(cause) => Reading::unknown(cause, "no response (simulated)", at, 1),
    }
}

fn member_status(world: &SimClusterModel, name: &MemberName, data: &SimMemberData) -> MemberStatus {
    let sizes = world.database_sizes(data.cluster_id, name.as_str());
    let leader = world.leader(data.cluster_id).map(|(_, id)| id);
    let entry = world.memberships.get(&data.cluster_id).and_then(|members| members.get(&data.id));
    let index = simulated_raft_index(world, data.cluster_id, data.revision)
        + u64::from(data.history == FORKED_HISTORY);
    MemberStatus {
        member_id: data.id,
        cluster_id: data.cluster_id,
        leader,
        learner: entry.is_some_and(|entry| entry.learner),
        revision: data.revision,
        raft_term: 2,
        raft_index: index,
        applied_index: index,
        version: ETCD_VERSION.into(),
        db_size: sizes.file,
        db_used: Some(sizes.used),
        db_quota: None,
        errors: status_errors(world, data, leader.is_some()),
    }
}

fn status_errors(world: &SimClusterModel, data: &SimMemberData, has_leader: bool) -> Vec<String> {
    let alarm = world.rooms.get(&data.cluster_id).is_some_and(|room| room.alarm);
    let all = [
        (!has_leader, "etcdserver: no leader"),
        (alarm, "memberID:161 alarm:NOSPACE "),
        (world.corrupt_alarms.contains(&data.cluster_id), "alarm:CORRUPT "),
    ];
    all.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.into()).collect()
}

fn peer_view(world: &SimClusterModel, data: &SimMemberData) -> PeerPortReading {
    let members = listed_members(world, data.cluster_id).into_iter().map(|(_, one)| one).collect();
    PeerPortReading { version: ETCD_VERSION.into(), members }
}

fn metrics_view(
    world: &SimClusterModel,
    name: &MemberName,
    data: &SimMemberData,
    at: Time,
) -> MetricsView {
    let totals = Some(world.storage.latency_totals(name, at));
    let status = member_status(world, name, data);
    MetricsView {
        member_id: Some(data.id),
        revision: Some(data.revision),
        has_leader: Some(status.leader.is_some()),
        learner: Some(status.learner),
        leader_changes: None,
        quota: Some(DB_QUOTA_BYTES),
        fsyncs: totals,
        commits: totals,
    }
}

fn process_reading(machine: &SimMachine, running: &SimProcess) -> Process {
    Process {
        pid: running.pid,
        started_at: Some(running.started_at),
        argv: vec!["etcd".into()],
        is_not_accepting_connections: running.hung,
        forces: machine.flagged.then(|| "in its arguments".into()),
        clients: Vec::new(),
    }
}

fn data_reading(machine: &SimMachine) -> DataDirReading {
    let state = match (&machine.data, machine.directory) {
        (Some(_), _) => DataState::Present,
        (None, true) => DataState::Empty,
        (None, false) => DataState::Missing,
    };
    let mark = machine.data.as_ref().map(|data| data.mark.to_string());
    let is_mounted = !machine.places.contains_key(UNMOUNTED_DATA_KEY);
    let disk = if is_mounted { "the simulated data disk" } else { "the simulated system disk" };
    let disk = FileSystemId::Persistent(disk.into());
    let volumes = vec![Volume { mount: "/".into(), file_system: disk }];
    let owner = machine.data.as_ref().map(|data| data.id);
    let exit = if machine.is_stopped_cleanly { MemberExit::Stopped } else { MemberExit::Crashed };
    let exit = (machine.process.is_none() && machine.data.is_some()).then_some(exit);
    DataDirReading { owner, exit, ..DataDirReading::from_state(state, mark, volumes) }
}

/// The tools, which are the same on all machines.
pub(super) fn installed_tools(world: &SimClusterModel) -> Toolsets {
    let tool = |name: &str| Tool { path: name.into(), version: world.tools.clone() };
    Toolset { etcd: tool("etcd"), etcdutl: tool("etcdutl") }
        .assign_to_members(world.machines.keys())
}

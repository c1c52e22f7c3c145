//! Tests how sources gain trust while a member serves, and which readings count after it stops.

use std::sync::Arc;

use super::*;
use crate::{
    base::{id::EtcdId, small::SmallMap},
    etcd::{
        probe::evidence::{HostEvidence, RetainedReadings},
        verdict::{Judgement, Quorum, fixtures::*},
    },
    inventory::{Cluster, Host, Member, Transport, sample},
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

fn known_reading<T>(value: T) -> Reading<T> {
    Reading::known(value, NOW, 1)
}

/// A probe of a healthy cluster, with these readings for `m2` and `m3`.
fn healthy_case(readings: &MemberReadingsBuilder) -> VerdictCase {
    let case = empty_case()
        .with_member("m1", running_member(100).with_leader("m1"))
        .with_members(&["m2", "m3"], readings);
    case.with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100))
}

/// The last known state that quorate stores after this probe.
fn state_after_probe(case: &VerdictCase) -> LastKnownState {
    let report = case.assess().readings_to_retain(&case.evidence, &case.quiesced);
    let set = case.evidence.quorum_read.clone().unwrap();
    LastKnownState::from_quorum_read(None, set, report, NOW, 0)
}

/// No attestations.
fn no_attestations() -> BTreeMap<MemberName, Attestation> {
    BTreeMap::new()
}

fn serving_readings() -> MemberReadingsBuilder {
    running_member(100).with_leader("m1")
}

/// The verdict for a probe, given this last known state.
fn assess_with_state(mut case: VerdictCase, stored: &LastKnownState) -> Judgement {
    case.evidence = discard_untrusted_readings(case.evidence, Some(stored), &case.attested);
    case.observed = Some(stored.clone());
    case.assess()
}

/// A probe without a quorum, with these readings for `m2` and `m3`.
fn no_quorum_case(readings: &MemberReadingsBuilder) -> VerdictCase {
    empty_case().with_member("m1", running_member(100)).with_members(&["m2", "m3"], readings)
}

/// Places the data on the file system `name`, mounted at `mount`.
fn with_data_on_volume(
    mut readings: MemberReadingsBuilder,
    mount: &str,
    name: &str,
    attached: Option<&[&str]>,
) -> MemberReadingsBuilder {
    let mut data = readings.0.data.value().unwrap().clone();
    let file_system = FileSystemId::Persistent(name.into());
    data.volumes = vec![Volume { mount: mount.into(), file_system }];
    data.attached_file_systems =
        attached.map(|all| all.iter().map(|name| (*name).to_owned()).collect());
    readings.0.data = known_reading(data);
    readings
}

/// A host's report that a member's process or data is missing counts only if that host found them earlier, while the
/// member was serving.
/// Covers requirements E7, E9 (tests/README.md).
#[test]
fn misconfigured_source_cannot_prove_loss() {
    let dead = no_quorum_case(&member_without_data(DataState::Missing));
    let lost =
        assess_with_state(dead.clone(), &state_after_probe(&healthy_case(&serving_readings())));
    assert!(matches!(lost.quorum, Quorum::Lost { permanent: true, .. }), "{}", lost.reason);

    let mut elsewhere = serving_readings();
    (elsewhere.0.process, elsewhere.0.data) =
        (known_reading(None), member_without_data(DataState::Missing).0.data);
    let denied = state_after_probe(&healthy_case(&elsewhere));
    let report = denied.source_contradictions();
    assert_eq!(report.len(), 4, "process and data of two members: {report:?}");
    assert_eq!((report[0].member.as_str(), report[0].source), ("m2", SourceKind::Host));
    assert!(report[0].report.contains("h2 reports no process for m2"), "{report:?}");
    // The hosts of `m2` and `m3` are not trusted, but Prometheus saw both members serving. It can show that they are
    // down, but not that their data is gone.
    let heard = assess_with_state(dead, &denied);
    assert!(matches!(heard.quorum, Quorum::Lost { permanent: false, .. }), "{}", heard.reason);
    let dead = no_quorum_case(&member_without_data(DataState::Missing).without_prometheus());
    let judgement = assess_with_state(dead.clone(), &denied);
    assert_eq!(judgement.quorum, Quorum::Unknown, "{}", judgement.reason);
    assert!(
        judgement.reason.contains("h2 reports no process for it (ignored: also reported while")
    );

    let never = LastKnownState { source_trust: SmallMap::default(), ..denied };
    let judgement = assess_with_state(dead, &never);
    assert_eq!(judgement.quorum, Quorum::Unknown, "{}", judgement.reason);
    let heard = discard_untrusted_readings(
        no_quorum_case(&stopped_member()).evidence,
        Some(&never),
        &no_attestations(),
    );
    assert_eq!(heard.members["m2"].process.cause(), Some(UnknownReadingCause::UntrustedSource));
    assert_eq!(heard.members["m2"].up.cause(), Some(UnknownReadingCause::UntrustedSource));
}

/// A misconfigured source is trusted again once it is fixed. A report that a member or its data is present always
/// counts.
/// Covers requirement E9 (tests/README.md).
#[test]
fn fixed_source_is_trusted_again() {
    let mut elsewhere = serving_readings();
    elsewhere.0.process = known_reading(None);
    let denied = state_after_probe(&healthy_case(&elsewhere));
    let heard = discard_untrusted_readings(
        no_quorum_case(&unresponsive_member()).evidence,
        Some(&denied),
        &no_attestations(),
    );
    assert!(heard.members["m2"].process.value().is_some_and(Option::is_some));
    let case = healthy_case(&serving_readings());
    let report: RetainedReadings = case.assess().readings_to_retain(&case.evidence, &case.quiesced);
    let mended = LastKnownState::from_quorum_read(
        Some(denied),
        quorum_read_of(&ALL_MEMBERS, 101),
        report,
        NOW,
        0,
    );
    assert_eq!(mended.source_contradictions(), []);
    let judgement = assess_with_state(no_quorum_case(&stopped_member()), &mended);
    assert!(matches!(judgement.quorum, Quorum::Lost { permanent: false, .. }));
}

/// An empty data directory proves a loss only if the volume that held the data is still mounted there, or was replaced
/// and is no longer attached. In all other cases the data must be read as unknown.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
fn unmounted_volume_is_not_data_loss() {
    let (volume, old) = ("/var/lib/etcd", "ext:1");
    let seen = state_after_probe(&healthy_case(&with_data_on_volume(
        serving_readings(),
        volume,
        old,
        None,
    )));
    let outcome = |mount: &str, name: &str, attached: Option<&[&str]>| {
        let found =
            with_data_on_volume(member_without_data(DataState::Empty), mount, name, attached);
        let heard = discard_untrusted_readings(
            no_quorum_case(&found).evidence,
            Some(&seen),
            &no_attestations(),
        );
        let cause = heard.members["m2"].data.cause();
        let judgement = assess_with_state(no_quorum_case(&found), &seen);
        let lost = matches!(judgement.quorum, Quorum::Lost { .. });
        assert!(lost, "no process runs, by a host that is believed: {}", judgement.reason);
        (cause, judgement.members["m2"].permanence)
    };
    let unmounted = (Some(UnknownReadingCause::Unmounted), None);
    assert_eq!(outcome("/", "ext:9", Some(&["ext:9", old])), unmounted);
    assert_eq!(outcome("/", "ext:9", Some(&["ext:9"])), unmounted, "nothing is there instead");
    assert_eq!(outcome(volume, "ext:2", Some(&["ext:2", old])), unmounted, "it is attached");
    assert_eq!(outcome(volume, "ext:2", None), unmounted, "nobody knows what is attached");
    assert_eq!(outcome(volume, "ext:2", Some(&["ext:2"])), (None, Some(Permanence::DiskGone)));
    assert_eq!(outcome(volume, old, None), (None, Some(Permanence::DataGone)));
}

/// The volume that held a member's data must be remembered after the member leaves the cluster, also through a rebuild,
/// so that an unmounted volume is not mistaken for lost data.
/// Covers requirements E6, E7 (tests/README.md).
#[test]
fn remembers_volumes_of_former_members() {
    let (volume, old) = ("/var/lib/etcd", "ext:1");
    let case = healthy_case(&with_data_on_volume(serving_readings(), volume, old, None));
    let (seen, two) = (state_after_probe(&case), quorum_read_of(&["m1", "m2"], 101));
    for recoveries in [0, 1] {
        let nothing = RetainedReadings::default();
        let left = LastKnownState::from_quorum_read(
            Some(seen.clone()),
            two.clone(),
            nothing,
            NOW,
            recoveries,
        );
        let unmounted = |mount: &str, name: &str, attached: Option<&[&str]>| {
            let found =
                with_data_on_volume(member_without_data(DataState::Empty), mount, name, attached);
            let case = empty_case()
                .with_members(&["m1", "m2"], &running_member(101))
                .with_member("m3", found);
            assess_with_state(case, &left).members["m3"].unmounted.clone()
        };
        let told = unmounted("/", "ext:9", None).expect("it is not mounted");
        assert!(told.ends_with("is not mounted at /var/lib/etcd on h3"), "{told}");
        assert_eq!(unmounted(volume, old, None), None);
        assert_eq!(unmounted(volume, "ext:2", Some(&["ext:2"])), None, "it has a new disk");

        let report = case.assess().readings_to_retain(&case.evidence, &case.quiesced);
        let back = LastKnownState::from_quorum_read(
            Some(left),
            quorum_read_of(&ALL_MEMBERS, 102),
            report,
            NOW,
            recoveries,
        );
        assert!(back.former_volumes.is_empty() && back.source_trust["m3"].is_data_source_trusted());
    }
}

/// An unmounted volume can expose older data under its mount point. That data must be read as unknown and not as
/// present, because a voter started on it would lack its raft state.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
fn ignores_data_under_mount_point() {
    let (volume, old) = ("/var/lib/etcd", "ext:1");
    let seen = state_after_probe(&healthy_case(&with_data_on_volume(
        serving_readings().with_wal_mark("old"),
        volume,
        old,
        None,
    )));
    let data = |readings: MemberReadingsBuilder| {
        let judgement = assess_with_state(no_quorum_case(&readings), &seen);
        (judgement.members["m2"].data, judgement.members["m2"].alive)
    };
    let there = Some(DataState::Present);
    assert_eq!(
        data(with_data_on_volume(stopped_member(), volume, old, None)),
        (there, Some(false))
    );
    assert_eq!(
        data(with_data_on_volume(stopped_member(), "/", "ext:9", None)),
        (None, Some(false))
    );
    assert_eq!(
        data(with_data_on_volume(stopped_member(), volume, "ext:9", None)),
        (None, Some(false)),
        "another disk"
    );
    let blank = with_data_on_volume(
        running_member(3).with_leader("m2").with_wal_mark("new"),
        volume,
        "ext:9",
        None,
    );
    let blank = data(blank);
    assert_eq!(
        blank,
        (Some(DataState::Empty), Some(false)),
        "one that runs is known by what it says"
    );
    let mut booted = with_data_on_volume(stopped_member(), volume, old, None);
    let mut found = booted.0.data.value().unwrap().clone();
    found.volumes[0].file_system = FileSystemId::Transient("zfs, boot b".into());
    booted.0.data = known_reading(found);
    assert_eq!(
        data(booted),
        (there, Some(false)),
        "it may be the same: the commonest start of all"
    );
}

/// The data is missing from a file system without a persistent ID. That must prove a loss before a reboot, but not
/// after one, when the file system can no longer be recognised.
#[test]
fn reboot_invalidates_temporary_volume_id() {
    let passing = |mut readings: MemberReadingsBuilder, boot: &str| {
        let mut data = readings.0.data.value().unwrap().clone();
        let file_system = FileSystemId::Transient(format!("overlay 7, boot {boot}"));
        data.volumes = vec![Volume { mount: "/".into(), file_system }];
        data.attached_file_systems = Some(Vec::new());
        readings.0.data = known_reading(data);
        readings
    };
    let seen = state_after_probe(&healthy_case(&passing(serving_readings(), "a")));
    let permanence = |boot: &str| {
        let found = passing(member_without_data(DataState::Missing), boot);
        assess_with_state(no_quorum_case(&found), &seen).members["m2"].permanence
    };
    assert_eq!(permanence("a"), Some(Permanence::DataGone));
    assert_eq!(permanence("b"), None);
}

/// A host that reports another member's process or data must be recorded as misconfigured. A process belongs to the
/// member in its `--name`. Without that flag, a process that is reported for two members counts for neither.
#[test]
fn foreign_readings_earn_no_trust() {
    let wrong = |change: &dyn Fn(&mut MemberEvidence)| {
        let mut readings = serving_readings();
        change(&mut readings.0);
        state_after_probe(&healthy_case(&readings))
            .source_contradictions()
            .into_iter()
            .map(|one| one.report)
            .collect::<Vec<_>>()
    };
    let process = |argv: &[&str]| Process {
        pid: 7,
        started_at: Some(NOW),
        argv: argv.iter().map(|attestation| (*attestation).to_owned()).collect(),
        is_not_accepting_connections: false,
        forces: None,
        clients: Vec::new(),
    };
    let of_m2 =
        wrong(&|member| member.process = known_reading(Some(process(&["etcd", "--name", "m2"]))));
    assert_eq!(of_m2, ["h3 reports process 7 for m3, but it belongs to m2"]);
    let equals =
        wrong(&|member| member.process = known_reading(Some(process(&["etcd", "--name=m3"]))));
    assert_eq!(equals.len(), 1, "{equals:?}");
    let shared = wrong(&|member| member.process = known_reading(Some(process(&["etcd"]))));
    assert_eq!(shared.len(), 2, "{shared:?}");
    let data = wrong(&|member| {
        let seen = DataDirReading::from_state(DataState::Present, None, vec![default_volume()]);
        member.data = known_reading(DataDirReading { owner: Some(EtcdId(2)), ..seen });
    });
    assert_eq!(
        data,
        ["the data directory of m3 on h3 belongs to another member (0000000000000002)"]
    );
}

/// A host cloned from another has the other member's data. That data must be read as unknown, because starting a member
/// on it would duplicate a member ID. Another member's process must not count as a sign of life either.
/// Covers requirements E7, E20, E23 (tests/README.md).
#[test]
fn foreign_process_and_data_are_ignored() {
    let seen = state_after_probe(&healthy_case(&serving_readings()));
    let mut cloned = stopped_member();
    let mut data = cloned.0.data.value().unwrap().clone();
    data.owner = Some(EtcdId(1));
    cloned.0.data = known_reading(data.clone());
    let judgement = assess_with_state(no_quorum_case(&cloned), &seen);
    assert!(matches!(judgement.quorum, Quorum::Lost { permanent: false, .. }));
    assert_eq!(judgement.members["m2"].data, None, "nobody starts a member on it");
    let why = &judgement.members["m2"].why;
    assert!(why.contains("another member's data (0000000000000001)"), "{why}");
    data.owner = Some(EtcdId(2));
    cloned.0.data = known_reading(data);
    let judgement = assess_with_state(no_quorum_case(&cloned), &seen);
    assert_eq!(judgement.members["m2"].data, Some(DataState::Present));

    let mut crossed = stopped_member();
    crossed.0.process = known_reading(Some(Process {
        pid: 7,
        started_at: Some(NOW),
        argv: vec!["etcd".into(), "--name=m1".into()],
        is_not_accepting_connections: false,
        forces: None,
        clients: Vec::new(),
    }));
    let judgement = assess_with_state(no_quorum_case(&crossed.without_prometheus()), &seen);
    assert_eq!(judgement.members["m2"].alive, None, "{}", judgement.members["m2"].why);
    assert!(judgement.members["m2"].why.contains("process 7, but it belongs to m1"));
}

/// The metrics URLs of m2 and m3 point to m1. The cluster must stay healthy, and both URLs must be recorded as
/// misconfigured.
#[test]
fn wrong_metrics_url_stays_healthy() {
    let crossed = healthy_case(&serving_readings().with_metrics(EtcdId(1), 100, true));
    assert_eq!(crossed.assess().quorum, Quorum::Healthy);
    assert_eq!(state_after_probe(&crossed).source_contradictions().len(), 2);
}

/// Scrapes lag, so Prometheus counts as wrong only once it has reported a serving member as down for
/// `SCRAPE_LAG_TOLERANCE`.
#[test]
fn tolerates_prometheus_scrape_lag() {
    let case = healthy_case(&serving_readings().with_prometheus_up(false));
    let first = state_after_probe(&case);
    assert_eq!(first.source_contradictions(), []);
    let report = |at: Time| {
        let known = case.assess().readings_to_retain(&case.evidence, &case.quiesced);
        LastKnownState::from_quorum_read(
            Some(first.clone()),
            quorum_read_of(&ALL_MEMBERS, 101),
            known,
            at,
            0,
        )
        .source_contradictions()
    };
    assert_eq!(report(NOW.after(SCRAPE_LAG_TOLERANCE / 2)), []);
    assert_eq!(report(NOW.after(SCRAPE_LAG_TOLERANCE)).len(), 2);
}

/// Covers requirement E6 (tests/README.md). Trust does not carry over to a replacement member.
#[test]
fn trust_binds_to_member_id() {
    let seen = state_after_probe(&healthy_case(&serving_readings()));
    let mut set = quorum_read_of(&ALL_MEMBERS, 100);
    Arc::make_mut(&mut set.members).get_mut("m3").unwrap().id = EtcdId(33);
    let mut case = no_quorum_case(&stopped_member()).with_member("m2", serving_readings());
    case.evidence.quorum_read = Some(set.clone());
    let heard = discard_untrusted_readings(case.evidence, Some(&seen), &no_attestations());
    assert_eq!(heard.members["m3"].process.cause(), Some(UnknownReadingCause::UntrustedSource));
    let next =
        LastKnownState::from_quorum_read(Some(seen), set, RetainedReadings::default(), NOW, 0);
    assert_eq!(next.source_trust.keys().map(MemberName::as_str).collect::<Vec<_>>(), ["m1", "m2"]);
}

/// Another machine may have taken over a dead machine's address. Only the original machine can report its member as
/// gone.
/// Covers requirement E7 (tests/README.md).
#[test]
fn different_machine_cannot_prove_loss() {
    let on_machine = |mut case: VerdictCase, machine: u128| {
        let one = |machine| HostEvidence {
            reachable: true,
            free_bytes: None,
            machine: Some(Uuid::from_u128(machine)),
        };
        case.evidence.hosts =
            [("h2".into(), one(machine)), ("h3".into(), one(3))].into_iter().collect();
        case
    };
    let stored = state_after_probe(&on_machine(healthy_case(&serving_readings()), 2));
    let dead = || no_quorum_case(&member_without_data(DataState::Missing).without_prometheus());
    let same = assess_with_state(on_machine(dead(), 2), &stored);
    assert!(matches!(same.quorum, Quorum::Lost { permanent: true, .. }), "{}", same.reason);
    let heard = discard_untrusted_readings(
        on_machine(dead(), 7).evidence,
        Some(&stored),
        &no_attestations(),
    );
    let [m2, m3] = ["m2", "m3"].map(|name| &heard.members[name]);
    assert_eq!(
        (m2.process.cause(), m2.data.cause()),
        (Some(UnknownReadingCause::UntrustedSource), Some(UnknownReadingCause::UntrustedSource))
    );
    assert_eq!((m3.process.cause(), m3.data.cause()), (None, None));

    // An attestation makes only the machine that it names trusted.
    let until = Time(NOW.0 + 1);
    for (meant, cause) in [(7, None), (8, Some(UnknownReadingCause::UntrustedSource))] {
        let mut case = on_machine(dead(), 7).with_attestation("m2", until);
        let attestation = case.attested.get_mut("m2").unwrap();
        attestation.new_machine = Some(Uuid::from_u128(meant));
        let heard = discard_untrusted_readings(case.evidence, Some(&stored), &case.attested);
        assert_eq!(heard.members["m2"].process.cause(), cause, "{meant}");
    }
}

#[test]
fn hash_covers_only_probe_configuration() {
    let cluster = || sample::cluster(ALL_MEMBERS);
    let before = probe_config_hashes(&cluster());
    let changed = |change: fn(&mut Cluster)| {
        let mut cluster = cluster();
        change(&mut cluster);
        let now = probe_config_hashes(&cluster);
        let other = before.iter().filter(|(name, way)| now.get(*name) != Some(way));
        other.map(|(name, _)| name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(
        changed(|one| one.etcd.members[1].commands_mut().status = vec!["/other".into()]),
        ["m2"]
    );
    assert_eq!(changed(|one| one.etcd.members[1].data_dir = "/other".into()), ["m2"]);
    assert_eq!(changed(|one| one.etcd.members[1].metrics = None), ["m2"]);
    let moved = |one: &mut Cluster| {
        let host = one.etcd.members[1].host.clone();
        let transport = Transport::Agent(vec!["ssh".into(), "elsewhere".into()]);
        one.hosts.insert(host, Host::with_transport(transport));
    };
    assert_eq!(changed(moved), ["m2"]);
    let nothing: [&str; 0] = [];
    assert_eq!(
        changed(|one| one.etcd.members[1].commands_mut().start = vec!["/other".into()]),
        nothing
    );
    assert_eq!(changed(|one| one.loss_budget = None), nothing);
    // Adding a missing entry during an outage must not reset the trust for the other members.
    let add = |one: &mut Cluster| {
        let fourth = Member { name: "m4".into(), ..one.etcd.members[2].clone() };
        one.etcd.members.push(fourth);
    };
    assert_eq!(changed(add), nothing);
}

fn trusted_process_source(pid: u32, at: i64) -> MemberSourceTrust {
    let process = Some(SourceTrust::Trusted { reading: pid, since: Time(at) });
    MemberSourceTrust { process, ..MemberSourceTrust::default() }
}

#[test]
fn trust_age_resets_on_change() {
    let mut stored = trusted_process_source(7, 10);
    stored.merge_later(MemberSourceTrust::default());
    assert_eq!(stored, trusted_process_source(7, 10));
    stored.merge_later(trusted_process_source(8, 20));
    assert_eq!(stored, trusted_process_source(8, 10));
    let wrong =
        |at| Some(SourceTrust::Misconfigured { report: "no process".into(), since: Time(at) });
    stored.merge_later(MemberSourceTrust { process: wrong(30), ..MemberSourceTrust::default() });
    stored.merge_later(MemberSourceTrust { process: wrong(40), ..MemberSourceTrust::default() });
    assert_eq!(stored.process, wrong(30));
    stored.merge_later(trusted_process_source(9, 50));
    assert_eq!(stored, trusted_process_source(9, 50));
}

/// A majority that votes under its old IDs on new volumes must not be trusted, even though its revision has caught up.
/// Covers requirement E19 (tests/README.md).
#[test]
fn majority_on_new_volumes_is_untrusted() {
    let pod = |volume: &str| {
        let mut readings = with_data_on_volume(serving_readings(), "claim", volume, None);
        let data = DataDirReading {
            is_only_volume_checked: true,
            wal_identity: Some(volume.into()),
            ..readings.0.data.value().unwrap().clone()
        };
        readings.0.data = known_reading(data);
        readings
    };
    let seen = state_after_probe(&healthy_case(&pod("old")));
    assert_eq!(assess_with_state(healthy_case(&pod("old")), &seen).quorum, Quorum::Healthy);
    assert_eq!(
        assess_with_state(healthy_case(&pod("old")).with_member("m3", pod("new")), &seen).quorum,
        Quorum::Healthy
    );
    let recreated = assess_with_state(healthy_case(&pod("new")), &seen);
    assert_eq!((recreated.quorum, recreated.voters_current), (Quorum::Unknown, false));
    assert!(recreated.reason.contains("vote under their old IDs"), "{}", recreated.reason);
    let mut unread = pod("new");
    mark_unknown(&mut unread.0.data, UnknownReadingCause::Timeout, "no answer".into());
    let unread = assess_with_state(healthy_case(&unread), &seen);
    assert_eq!((unread.quorum, unread.voters_current), (Quorum::Unknown, false));
}

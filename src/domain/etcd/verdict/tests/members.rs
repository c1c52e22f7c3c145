//! Tests of one member's state: liveness, permanence, attestations, lost data and members that a run has taken down.

use std::sync::Arc;

use super::{check_verdict, degraded_verdict, healthy_case, lost_verdict};
use crate::{
    base::{
        id::{EtcdId, MemberName},
        time::Time,
    },
    etcd::{
        probe::{
            evidence::{Attestation, DataState, Epoch, MemberEvidence, Permanence, Process},
            reading::{Reading, ReadingValue, UnknownReadingCause},
        },
        verdict::{MemberState, Quorum, fixtures::*},
    },
};

fn m3_state(readings: MemberReadingsBuilder) -> MemberState {
    healthy_case().with_member("m3", readings).assess().members[&MemberName::from("m3")].clone()
}

#[track_caller]
fn check_alive(readings: MemberReadingsBuilder, expected: Option<bool>) {
    let state = m3_state(readings);
    assert_eq!(state.alive, expected, "{}", state.why);
}

/// After a refused connection or a timeout, a member is down only if a second source, such as Prometheus, agrees. A TLS
/// failure is never evidence that it is down.
/// Covers requirements E2, E10 (tests/README.md).
#[test]
fn unreachable_needs_second_source() {
    check_alive(unknown_member().with_client_error(UnknownReadingCause::Refused), None);
    check_alive(
        unknown_member().with_client_error(UnknownReadingCause::Refused).with_prometheus_up(false),
        Some(false),
    );
    check_alive(
        unknown_member().with_client_error(UnknownReadingCause::Tls).with_prometheus_up(false),
        None,
    );
    check_alive(
        unknown_member().with_client_error(UnknownReadingCause::Auth).with_prometheus_up(false),
        None,
    );
    check_alive(
        unknown_member()
            .with_client_error(UnknownReadingCause::LocalFault)
            .with_prometheus_up(false),
        None,
    );
    check_alive(unknown_member().with_prometheus_up(true), None);
    let mut blank = unknown_member();
    (blank.0.client, blank.0.metrics) = (
        unknown_reading(UnknownReadingCause::NotConfigured),
        unknown_reading(UnknownReadingCause::NotConfigured),
    );
    check_alive(blank.without_host_readings().with_prometheus_up(false), None);
}

/// Covers requirement E2 (tests/README.md).
#[test]
fn process_with_data_is_alive() {
    check_alive(unresponsive_member(), Some(true));
    let case = empty_case()
        .with_member("m1", unresponsive_member())
        .with_members(&["m2", "m3"], &stopped_member());
    let judgement = check_verdict(&case, &lost_verdict(&["m1"], false));
    assert!(!judgement.members["m1"].serving);
    let mut unread = unresponsive_member();
    unread.0.data = unknown_reading(UnknownReadingCause::Timeout);
    check_alive(unread, None);
}

/// The metrics listener supplies the member's ID and revision while the client port does not respond.
#[test]
fn metrics_identify_unresponsive_member() {
    let state = m3_state(unknown_member().with_metrics(member_id_of("m3"), 99, false));
    assert_eq!((state.alive, state.revision, state.serving), (Some(true), Some(99), false));
    assert_eq!(
        m3_state(unknown_member().with_metrics(member_id_of("m3"), 0, false)).revision,
        None
    );
    check_alive(unknown_member().with_metrics(EtcdId(77), 99, true), None);
}

/// Contradictory readings give unknown, so a wrong unit name does not make a member count as down.
#[test]
fn sign_of_life_prevents_down() {
    check_alive(stopped_member(), Some(false));
    check_alive(stopped_member().with_prometheus_up(true), None);
    check_alive(stopped_member().with_metrics(EtcdId(77), 99, true), None);
    let mut wrong_path = running_member(100).with_leader("m1").with_data_state(DataState::Missing);
    check_alive(wrong_path.clone(), Some(true));
    assert_eq!(m3_state(wrong_path.clone()).permanence, None);
    wrong_path.0.process = Reading::known(None, NOW, 1);
    check_alive(wrong_path, Some(true));
}

/// Covers requirement E4 (tests/README.md).
#[test]
fn unexpected_member_id_is_unknown() {
    check_alive(running_member(100).with_id(EtcdId(77)).with_leader("m1"), None);
    check_alive(running_member(1).with_cluster_id(EtcdId(0xbad)).with_leader("m1"), None);
    let case = empty_case().with_member("m1", stopped_member());
    let other = running_member(900).with_cluster_id(EtcdId(0xbad)).with_leader("m2");
    let judgement = check_verdict(&case.with_members(&["m2", "m3"], &other), &Quorum::Unknown);
    assert_eq!(judgement.leader, None);
}

/// A member is permanently lost only if its data is gone or an operator has attested the loss. If both apply, the
/// attestation is reported as the evidence. For a host that does not answer, it is the only possible evidence.
#[test]
fn permanence_needs_data_loss_or_attestation() {
    let later = Time(NOW.0 + 1);
    assert_eq!(m3_state(stopped_member()).permanence, None);
    assert_eq!(
        m3_state(member_without_data(DataState::Empty)).permanence,
        Some(Permanence::DataGone)
    );
    assert_eq!(
        m3_state(member_without_data(DataState::Missing)).permanence,
        Some(Permanence::DiskGone)
    );
    let word = |readings: MemberReadingsBuilder, until| {
        let case = healthy_case().with_member("m3", readings).with_attestation("m3", until);
        let state = case.assess().members[&MemberName::from("m3")].clone();
        (state.alive, state.permanence)
    };
    assert_eq!(word(stopped_member(), later), (Some(false), Some(Permanence::Attested)));
    assert_eq!(word(unreachable_member(), later), (Some(false), Some(Permanence::Attested)));
    assert_eq!(
        word(member_without_data(DataState::Empty), later),
        (Some(false), Some(Permanence::Attested))
    );
    assert_eq!(
        word(member_without_data(DataState::Empty), NOW),
        (Some(false), Some(Permanence::DataGone))
    );
    assert_eq!(word(stopped_member(), NOW), (Some(false), None));
    assert_eq!(word(running_member(100).with_leader("m1"), later), (Some(true), None));
    assert_eq!(word(unknown_member(), later), (Some(false), Some(Permanence::Attested)));
    assert_eq!(word(unknown_member().with_prometheus_up(true), later), (None, None));
    assert_eq!(word(unknown_member(), NOW), (None, None));
}

/// A member whose data directory is empty or missing counts as gone, even if its process runs.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
fn process_without_data_is_gone() {
    for state in [DataState::Empty, DataState::Missing] {
        check_alive(unresponsive_member().with_data_state(state), Some(false));
        assert!(m3_state(unresponsive_member().with_data_state(state)).gone);
    }
}

/// Covers requirement E19 (tests/README.md).
/// Two members restart with empty data directories under their old IDs, elect a leader and acknowledge writes. The
/// verdict must still be lost, with the third member as the only survivor.
#[test]
fn emptied_voters_count_as_gone() {
    let blank = running_member(3).with_leader("m2").with_wal_mark("new");
    let fork =
        empty_case().with_member("m1", running_member(100)).with_members(&["m2", "m3"], &blank);
    let judgement = check_verdict(&fork, &lost_verdict(&["m1"], true));
    assert_eq!(judgement.members["m2"].data, Some(DataState::Empty));
    assert_eq!(judgement.members["m2"].permanence, Some(Permanence::DataGone));
    let read = fork.with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 3));
    let judgement = check_verdict(&read, &lost_verdict(&["m1"], true));
    assert!(!judgement.voters_current);
    assert!(judgement.reason.contains("a different history"), "{}", judgement.reason);
    assert!(judgement.readings_to_retain(&read.evidence, &read.quiesced).wal_identities.is_empty());

    // m2 and m3 report revision 1, but their hosts cannot be probed. The loss must not count as permanent, because the
    // old data may be on an unmounted volume.
    let no_mark = running_member(1).with_leader("m2").without_host_readings();
    let fork =
        empty_case().with_member("m1", running_member(100)).with_members(&["m2", "m3"], &no_mark);
    check_verdict(&fork, &lost_verdict(&["m1"], false));
    let silent = unresponsive_member().with_wal_mark("new");
    check_verdict(
        &empty_case().with_member("m1", running_member(100)).with_members(&["m2", "m3"], &silent),
        &lost_verdict(&["m1"], true),
    );
}

/// Covers requirement E19 (tests/README.md). While the cluster has a quorum, an emptied member counts as down.
#[test]
fn emptied_follower_is_down() {
    check_verdict(
        &healthy_case().with_member("m3", running_member(1).with_leader("m1")),
        &degraded_verdict(&["m3"], 0),
    );
    check_verdict(
        &healthy_case()
            .with_member("m3", unresponsive_member().with_metrics(member_id_of("m3"), 1, true)),
        &degraded_verdict(&["m3"], 0),
    );
}

/// A member has not lost its data if it moved to a new data directory and has caught up, if it is stopped and its new
/// directory may hold a copy, or if it rejoined under a new ID. Revision 1 is no sign of loss in a new cluster either.
#[test]
fn new_directory_can_be_harmless() {
    let marked = |revision| running_member(revision).with_leader("m1").with_wal_mark("new");
    check_alive(marked(100), Some(true));
    check_alive(marked(99), Some(false));
    check_alive(running_member(99).with_leader("m1").with_wal_mark("wal-m3"), Some(true));
    let state = m3_state(stopped_member().with_wal_mark("new"));
    assert_eq!((state.data, state.permanence), (Some(DataState::Present), None));

    let mut set = quorum_read_of(&["m1", "m2", "m3"], 100);
    Arc::make_mut(&mut set.members).get_mut("m3").unwrap().id = EtcdId(33);
    let renewed =
        healthy_case().with_member("m3", marked(60).with_id(EtcdId(33))).with_quorum_read(set);
    let judgement = check_verdict(&renewed, &Quorum::Healthy);
    assert_eq!(
        judgement.readings_to_retain(&renewed.evidence, &renewed.quiesced).wal_identities
            [&MemberName::from("m3")],
        "new"
    );

    let young = empty_case().with_last_known_voters(&["m1", "m2", "m3"], 1);
    let young = young.with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 1));
    check_verdict(
        &young.with_members(&["m1", "m2", "m3"], &running_member(1).with_leader("m1")),
        &Quorum::Healthy,
    );
}

/// Covers requirements E12, E25 (tests/README.md). A run's own stops, moves and fences are not evidence of a loss.
#[test]
fn quiesced_members_keep_earlier_readings() {
    let before = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &stopped_member());
    let expected = check_verdict(&before, &lost_verdict(&["m1"], false));
    let during = empty_case()
        .with_member("m1", member_without_data(DataState::Missing))
        .with_members(&["m2", "m3"], &member_without_data(DataState::Empty))
        .with_quiesced_member("m1", running_member(100))
        .with_quiesced_member("m2", stopped_member())
        .with_quiesced_member("m3", stopped_member());
    let judgement = check_verdict(&during, &lost_verdict(&["m1"], false));
    let m1 = &judgement.members["m1"];
    assert!(m1.quiesced && m1.serving);
    assert_eq!((m1.alive, m1.revision, m1.data), (Some(true), Some(100), Some(DataState::Present)));
    for (name, member) in &judgement.members {
        let plain = MemberState { quiesced: false, ..member.clone() };
        assert_eq!(plain, expected.members[name]);
    }
}

/// A run took two members down while their data was missing. If the data reappears, as when a volume is mounted late,
/// they must no longer count as permanently lost, because the run has not read that data.
/// Covers requirements E5, E7 (tests/README.md).
#[test]
fn reappeared_data_clears_permanence() {
    let during = |now: &MemberReadingsBuilder| {
        let missing = member_without_data(DataState::Missing);
        let quiesced = empty_case()
            .with_quiesced_member("m2", missing.clone())
            .with_quiesced_member("m3", missing);
        quiesced.with_member("m1", running_member(100)).with_members(&["m2", "m3"], now)
    };
    check_verdict(&during(&member_without_data(DataState::Missing)), &lost_verdict(&["m1"], true));
    let judgement = check_verdict(&during(&stopped_member()), &lost_verdict(&["m1"], false));
    let m2 = &judgement.members["m2"];
    assert_eq!((m2.data, m2.permanence), (Some(DataState::Present), None), "{}", m2.why);
    assert!(m2.why.contains("its data has reappeared"), "{}", m2.why);
    let mut learner = stopped_member();
    let ReadingValue::Known(data) = &mut learner.0.data.answer else { panic!("its data is read") };
    data.owner = Some(EtcdId(77));
    check_verdict(&during(&learner), &lost_verdict(&["m1"], true));
}

/// Covers requirement E5 (tests/README.md). A member that is restarted after a run took it down counts as alive.
#[test]
fn restarted_quiesced_member_is_alive() {
    let quiesced = || {
        empty_case()
            .with_member("m1", running_member(100))
            .with_quiesced_member("m2", stopped_member())
            .with_quiesced_member("m3", unresponsive_member().with_pid(100))
    };
    let back = quiesced()
        .with_member("m2", unresponsive_member())
        .with_member("m3", member_without_data(DataState::Empty));
    let judgement = check_verdict(&back, &Quorum::LeaderlessAlive);
    assert!(judgement.members["m2"].why.contains("started by something else"));
    let emptied =
        quiesced().with_member("m2", unresponsive_member().with_data_state(DataState::Missing));
    check_verdict(
        &emptied.with_member("m3", member_without_data(DataState::Empty)),
        &Quorum::LeaderlessAlive,
    );
    let led =
        quiesced().with_members(&["m2", "m3"], &running_member(100).with_leader("m2").with_pid(9));
    check_verdict(
        &led.with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 100)),
        &degraded_verdict(&[], 0),
    );
}

/// A member without data must still be judged down while its service manager restarts it every second. This includes
/// the time after a run has journaled its stop step but before the process is stopped.
/// Covers requirements E5, E19 (tests/README.md).
#[test]
fn restart_without_wal_stays_down() {
    let during = |now: MemberReadingsBuilder| {
        let held = empty_case()
            .with_member("m1", running_member(100))
            .with_quiesced_member("m2", member_without_data(DataState::Empty));
        held.with_member("m2", now).with_member("m3", member_without_data(DataState::Empty))
    };
    let tried = member_without_data(DataState::Empty).with_pid(9);
    check_verdict(&during(tried.clone()), &lost_verdict(&["m1"], true));
    let mut refuses = tried.clone();
    refuses.0.peer = unknown_reading(UnknownReadingCause::Tls);
    assert_ne!(during(refuses.clone()).assess().quorum, lost_verdict(&["m1"], true));
    let ReadingValue::Known(process) = &mut refuses.0.process.answer else { panic!("it is read") };
    Option::as_mut(process).unwrap().started_at = Some(refuses.0.process.at);
    check_verdict(&during(refuses), &lost_verdict(&["m1"], true));
    check_verdict(
        &during(tried.with_metrics(member_id_of("m2"), 100, false)),
        &Quorum::LeaderlessAlive,
    );
    check_verdict(&during(unresponsive_member()), &Quorum::LeaderlessAlive);
}

/// Covers requirements E5, E19 (tests/README.md).
#[test]
fn restart_without_volume_stays_down() {
    let mut before = stopped_member();
    before.0.data = unknown_reading(UnknownReadingCause::Unmounted);
    let is_alive = |now| {
        empty_case()
            .with_quiesced_member("m2", before.clone())
            .with_member("m2", now)
            .assess()
            .members["m2"]
            .alive
    };
    let mut tried = before.clone().with_pid(9);
    assert_eq!(is_alive(tried.clone()), Some(true), "it may have run for long");
    let ReadingValue::Known(process) = &mut tried.0.process.answer else { panic!("it is read") };
    Option::as_mut(process).unwrap().started_at = Some(tried.0.process.at);
    assert_eq!(is_alive(tried.clone()), Some(false));
    assert_eq!(is_alive(tried.with_data_state(DataState::Present)), Some(true));
}

/// The process that a run is about to stop must not be mistaken for a restart of the member. A leader named in the
/// readings from before the stop must not count as a current leader.
#[test]
fn original_process_is_not_a_restart() {
    let before = running_member(100).with_leader("m1");
    let case = healthy_case()
        .with_member("m3", unresponsive_member())
        .with_quiesced_member("m3", before.clone());
    let judgement = case.assess();
    assert_eq!(judgement.members["m3"].why, "responds to probes");
    check_verdict(&case, &Quorum::Healthy);
    let stale =
        empty_case().with_member("m1", running_member(100)).with_member("m2", stopped_member());
    check_verdict(
        &stale.with_member("m3", stopped_member()).with_quiesced_member("m3", before),
        &Quorum::LeaderlessAlive,
    );
}

/// A voter that a run has stopped adds no fault tolerance.
#[test]
fn quiesced_voter_adds_no_tolerance() {
    let five = ["m1", "m2", "m3", "m4", "m5"];
    let up = running_member(100).with_leader("m1");
    let case =
        empty_case().with_quorum_read(quorum_read_of(&five, 100)).with_members(&five[..3], &up);
    let case = case.with_member("m4", stopped_member());
    let case = case.with_member("m5", stopped_member()).with_quiesced_member("m4", up);
    check_verdict(&case, &degraded_verdict(&["m5"], 0));
}

/// A run has taken m3 down, and the next probe gets no readings from it. m3 must still count as down, based on the
/// readings from before the run stopped it.
#[test]
fn quiesced_readings_survive_failed_probe() {
    let case = healthy_case()
        .with_member("m3", unknown_member())
        .with_quiesced_member("m3", member_without_data(DataState::Empty));
    let state: &MemberEvidence = &case.quiesced["m3"];
    assert!(state.client.value().is_none());
    check_verdict(&case, &degraded_verdict(&["m3"], 0));
}

/// A read with a lower revision than before normally means lost data, so its member list is not trusted. It is trusted
/// if its cluster ID is that of a cluster that a run restored, because a restore need not bump the revision.
/// Covers requirements E7, E17, E19 (tests/README.md).
#[test]
fn lower_revision_trusted_only_after_rebuild() {
    let answers = || healthy_case().with_quorum_read(quorum_read_of(&["m1", "m2"], 40));
    let judgement = answers().assess();
    assert!(!judgement.voters_current && judgement.reason.contains("not trusted"));
    assert_eq!(judgement.voters.len(), 3);
    let cluster = quorum_read_of(&["m1"], 1).cluster_id;
    assert!(!answers().with_rebuilt_cluster(EtcdId(cluster.0 + 1)).assess().voters_current);
    let judgement = answers().with_rebuilt_cluster(cluster).assess();
    assert!(judgement.voters_current);
    assert_eq!(judgement.voters.len(), 2);
}

/// `clear_stale_membership` must drop a member list that is only remembered, and keep one that this probe read.
/// Otherwise a run could act on a list from before a membership change.
/// Covers requirements A22, E6 (tests/README.md).
#[test]
fn only_stale_member_list_is_dropped() {
    let mut old = empty_case()
        .with_last_known_voters(&["m1", "m2", "+m3"], 100)
        .with_member("m1", running_member(100))
        .assess();
    assert_eq!(old.members["m3"].learner, Some(true));
    old.clear_stale_membership(&[]);
    assert!(old.voters.is_empty() && old.members.values().all(|m| m.learner.is_none()));
    let mut current =
        healthy_case().with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 101)).assess();
    let before = current.clone();
    current.clear_stale_membership(&[]);
    assert_eq!(current, before);
}

/// Checks `quiet`, which says whether a member is known to serve no clients. Only readings from its host or from the
/// member itself can prove that. If the probe merely fails, `quiet` must be unknown.
/// Covers requirements E2, E10 (tests/README.md).
#[test]
fn quiet_is_proven_or_unknown() {
    let deaf = || {
        let mut readings = unresponsive_member();
        let process = readings.0.process.value().cloned().flatten().unwrap();
        readings.0.process =
            Reading::known(Some(Process { is_not_accepting_connections: true, ..process }), NOW, 1);
        readings
    };
    for (readings, quiet) in [
        (running_member(100), Some(false)),
        (unresponsive_member(), None),
        (unresponsive_member().with_metrics(member_id_of("m3"), 100, false), Some(true)),
        (unresponsive_member().with_metrics(member_id_of("m3"), 100, true), Some(false)),
        (deaf(), Some(true)),
        (deaf().with_client_error(UnknownReadingCause::Tls), Some(false)),
        (deaf().with_metrics(member_id_of("m3"), 100, true), Some(false)),
        (stopped_member(), Some(true)),
        (stopped_member().with_prometheus_up(true), None),
        (unreachable_member(), None),
        (unknown_member().with_metrics(member_id_of("m3"), 100, false), None),
    ] {
        let state = m3_state(readings);
        assert_eq!(state.is_proven_idle, quiet, "{}", state.why);
    }
}

/// An attestation covers one outage of one member, not a later member with the same name or a rebuilt cluster.
/// Covers requirements E4, E25 (tests/README.md).
#[test]
fn attestation_binds_to_id_and_epoch() {
    let permanence = |change: fn(&mut Attestation)| {
        let case = empty_case()
            .with_member("m1", running_member(100))
            .with_members(&["m2", "m3"], &stopped_member());
        let mut case = case.with_attestation("m2", Time(NOW.0 + 1));
        case.attested.values_mut().for_each(change);
        case.assess().members["m2"].permanence
    };
    let attested = Some(Permanence::Attested);
    assert_eq!(permanence(|_| {}), attested);
    assert_eq!(permanence(|word| word.id = Some(member_id_of("m2"))), attested);
    assert_eq!(permanence(|word| word.id = Some(member_id_of("m3"))), None);
    assert_eq!(
        permanence(|word| word.epoch = Some(Epoch { cluster_id: CLUSTER_ID, recoveries: 0 })),
        attested
    );
    assert_eq!(
        permanence(|word| word.epoch = Some(Epoch { cluster_id: CLUSTER_ID, recoveries: 1 })),
        None
    );
}

/// Otherwise a member that was added again under an attested name would count as lost without ever being probed.
#[test]
fn attestation_outside_inventory_binds_to_id() {
    let is_gone = |attested_id: EtcdId| {
        let mut case = empty_case()
            .with_last_known_voters(&["m1", "m2", "m4"], 100)
            .with_member("m1", running_member(100))
            .with_member("m2", stopped_member())
            .with_attestation("m4", Time(NOW.0 + 1));
        case.attested.get_mut("m4").unwrap().id = Some(attested_id);
        case.assess().members["m4"].gone
    };
    assert!(is_gone(member_id_of("m4")));
    assert!(!is_gone(member_id_of("m3")));
}

/// An unresponsive process on data with another member ID may belong to a rebuilt cluster that only quorate cannot
/// reach. It must count as unknown, not as a voter that lost its data.
/// Covers requirements E4, E19 (tests/README.md).
#[test]
fn process_on_foreign_data_is_unknown() {
    let on = |owner: EtcdId| {
        let mut readings = unresponsive_member().with_wal_mark("new");
        let ReadingValue::Known(data) = &mut readings.0.data.answer else {
            panic!("its data is read")
        };
        data.owner = Some(owner);
        m3_state(readings)
    };
    assert_eq!(on(member_id_of("m3")).alive, Some(false));
    let other = on(EtcdId(77));
    assert_eq!((other.alive, other.permanence), (None, None), "{}", other.why);
    let expected = "another member is running but unresponsive in its place";
    assert!(other.why.contains(expected), "{}", other.why);
}

/// Covers requirements E4, E23 (tests/README.md).
#[test]
fn detects_foreign_etcd_at_address() {
    let is_taken = |readings| {
        let left = healthy_case()
            .with_quorum_read(quorum_read_of(&["m1", "m2"], 1000))
            .with_member("m3", readings);
        left.assess().members[&MemberName::from("m3")].address_conflict.is_some()
    };
    assert!(is_taken(running_member(7).with_cluster_id(EtcdId(0xbad))));
    assert!(is_taken(running_member(7).with_leader("m3")), "it went on alone under the same id");
    assert!(is_taken(running_member(7).with_tls_rejection("unknown issuer")));
    assert!(!is_taken(running_member(7).with_leader("m1")), "it has not heard of it yet");
    assert!(!is_taken(unresponsive_member()) && !is_taken(stopped_member()));
}

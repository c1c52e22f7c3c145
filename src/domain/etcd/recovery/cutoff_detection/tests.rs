//! Tests which readings set, move or clear the write cutoff: the time after which no majority could accept writes.

use super::*;
use crate::etcd::{
    probe::{
        evidence::{DataState, PeerPortReading},
        reading::UnknownReadingCause,
    },
    verdict::fixtures::{
        MemberReadingsBuilder, NOW, VerdictCase, empty_case, last_known_state, member_id_of,
        member_without_data, quorum_read_of, running_member, stopped_member, unknown_reading,
        unreachable_member, unresponsive_member,
    },
};

fn at_second(seconds: i64) -> Time {
    Time(NOW.0 + seconds * 1000)
}

fn three_member_case(
    m1: MemberReadingsBuilder,
    m2: MemberReadingsBuilder,
    m3: MemberReadingsBuilder,
) -> VerdictCase {
    empty_case().with_member("m1", m1).with_member("m2", m2).with_member("m3", m3)
}

fn apply_probe(row: LastKnownState, case: &VerdictCase) -> LastKnownState {
    let judgement = case.assess();
    let probe = ProbeWithoutTrustedRead {
        evidence: &case.evidence,
        judgement: &judgement,
        quiesced: &case.quiesced,
        attested: &case.attested,
    };
    row.update_without_trusted_read(probe)
}

/// The write cutoff after one probe.
#[track_caller]
fn cutoff_after_probe(case: &VerdictCase) -> Option<Time> {
    apply_probe(case.observed.clone().unwrap(), case).write_cutoff.map(|ended| ended.at)
}

/// Covers requirement E9 (tests/README.md). Clients may keep writing to members that quorate cannot reach.
#[test]
fn unresponsive_voters_give_no_cutoff() {
    let cut = || unresponsive_member().with_client_error(UnknownReadingCause::Timeout);
    assert_eq!(cutoff_after_probe(&three_member_case(cut(), cut(), cut())), None);
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            unreachable_member(),
            unreachable_member(),
            unreachable_member()
        )),
        None
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            running_member(100),
            unreachable_member(),
            unreachable_member()
        )),
        None,
        "it is in no majority"
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            running_member(100).with_leader("m1"),
            cut(),
            stopped_member()
        )),
        None
    );
}

#[test]
fn down_or_leaderless_majority_sets_cutoff() {
    let lost = || member_without_data(DataState::Missing);
    assert_eq!(
        cutoff_after_probe(&three_member_case(running_member(100), lost(), lost())),
        Some(NOW)
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            running_member(100).with_leader("m1"),
            lost(),
            lost()
        )),
        Some(NOW),
        "an old claim"
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            unreachable_member(),
            stopped_member(),
            stopped_member()
        )),
        Some(NOW)
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            running_member(100),
            unreachable_member(),
            stopped_member()
        )),
        Some(NOW),
        "two votes are missing"
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            running_member(100),
            running_member(100),
            unreachable_member()
        )),
        Some(NOW)
    );
    let by_metrics = || unresponsive_member().with_metrics(member_id_of("m2"), 100, false);
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            stopped_member(),
            by_metrics(),
            unreachable_member()
        )),
        Some(NOW)
    );
    assert_eq!(
        cutoff_after_probe(&three_member_case(
            by_metrics(),
            unreachable_member(),
            stopped_member()
        )),
        None,
        "another member's word"
    );
    assert_eq!(
        cutoff_after_probe(
            &three_member_case(running_member(100), lost(), lost())
                .with_control_targets(&[false, false])
        ),
        None,
        "we are blind"
    );
}

#[test]
fn attestation_time_sets_cutoff() {
    let attestation = |since: Option<i64>| {
        let mut case =
            three_member_case(running_member(100), unreachable_member(), unreachable_member());
        for name in ["m2", "m3"] {
            case = case.with_attestation(name, at_second(3600));
            let attestation = case.attested.get_mut(name).unwrap();
            attestation.since = since.map(at_second);
        }
        case
    };
    assert_eq!(
        cutoff_after_probe(&attestation(None)),
        Some(at_second(-5)),
        "it was gone when that was said"
    );
    assert_eq!(cutoff_after_probe(&attestation(Some(-12))), Some(at_second(-12)));
    let mut early = attestation(Some(-12));
    early.observed.as_mut().unwrap().quorum_read.began = at_second(-11);
    assert_eq!(cutoff_after_probe(&early), Some(NOW), "a majority answered after that");
}

/// The same readings, taken later.
fn probed_at(case: &VerdictCase, now: Time) -> VerdictCase {
    let mut case = VerdictCase { evidence: case.evidence.clone(), ..empty_case() };
    for member in case.evidence.members.values_mut() {
        (member.client.at, member.process.at, member.data.at) = (now, now, now);
    }
    case
}

/// Covers requirements E1, E5 (tests/README.md).
#[test]
fn cutoff_advances_while_data_exists() {
    let dead = three_member_case(running_member(100), stopped_member(), stopped_member());
    let row = apply_probe(dead.observed.clone().unwrap(), &dead);
    let again = |case: &VerdictCase, seconds: i64| {
        apply_probe(row.clone(), &probed_at(case, at_second(seconds)))
            .write_cutoff
            .map(|ended| ended.at)
    };
    assert_eq!(again(&dead, 8), Some(at_second(8)));
    let wiped = three_member_case(
        running_member(100),
        member_without_data(DataState::Missing),
        member_without_data(DataState::Empty),
    );
    assert_eq!(
        again(&wiped, 8),
        Some(at_second(8)),
        "they lost their data since, and what they wrote"
    );
    let back = three_member_case(
        running_member(100).with_leader("m2"),
        unresponsive_member(),
        stopped_member(),
    );
    assert_eq!(again(&back, 8), None, "one is back, and the other one follows it");
}

#[test]
fn permanent_loss_fixes_cutoff() {
    let wiped = three_member_case(
        running_member(100),
        member_without_data(DataState::Missing),
        member_without_data(DataState::Empty),
    );
    let row = apply_probe(wiped.observed.clone().unwrap(), &wiped);
    let again = |case: &VerdictCase, seconds: i64| {
        apply_probe(row.clone(), &probed_at(case, at_second(seconds)))
            .write_cutoff
            .map(|ended| ended.at)
    };
    assert_eq!(again(&wiped, 9000), Some(NOW));
    let wrote = three_member_case(
        running_member(101),
        member_without_data(DataState::Missing),
        member_without_data(DataState::Empty),
    );
    assert_eq!(again(&wrote, 8), Some(at_second(8)), "it went on");
    let silence =
        three_member_case(unreachable_member(), unreachable_member(), unreachable_member());
    assert_eq!(again(&silence, 70), Some(NOW), "nobody can vote again");
    let found = three_member_case(
        running_member(100),
        stopped_member(),
        member_without_data(DataState::Empty),
    );
    assert_eq!(again(&found, 70), Some(at_second(70)), "the data of one was only away");
    let back = three_member_case(
        running_member(100).with_leader("m1"),
        unresponsive_member(),
        unresponsive_member(),
    );
    assert_eq!(again(&back, 70), None, "their data was only away");
}

/// A leader change seen by the survivor must move the cutoff: between two probes, the other members may have regained
/// their data, accepted writes and lost the data again.
/// Covers requirements E1, E5 (tests/README.md).
#[test]
fn later_election_moves_cutoff() {
    let wiped = || member_without_data(DataState::Missing);
    let dead = |seen| {
        three_member_case(
            running_member(100).with_leader_changes(member_id_of("m1"), seen),
            wiped(),
            wiped(),
        )
    };
    let row = apply_probe(dead(7).observed.clone().unwrap(), &dead(7));
    let probe = |row: &LastKnownState, case: &VerdictCase, seconds| {
        let mut case =
            VerdictCase { quiesced: case.quiesced.clone(), ..probed_at(case, at_second(seconds)) };
        case.evidence.at = at_second(seconds);
        apply_probe(row.clone(), &case)
    };
    let end = |row: &LastKnownState| row.write_cutoff.as_ref().map(|ended| ended.at);
    let mute = probe(&row, &three_member_case(unreachable_member(), wiped(), wiped()), 4);
    assert_eq!(end(&mute), Some(NOW), "one that is silent tells of no election");
    let noticed = probe(&mute, &dead(8), 8);
    assert_eq!(end(&noticed), Some(at_second(8)));
    assert_eq!(end(&probe(&noticed, &dead(8), 12)), Some(at_second(8)), "there was no other one");
    let quiesced = dead(8).with_quiesced_member("m2", wiped()).with_quiesced_member("m3", wiped());
    assert_eq!(
        end(&probe(&noticed, &quiesced, 12)),
        Some(at_second(8)),
        "what was read before does not count"
    );
    assert_eq!(end(&probe(&noticed, &dead(9), 16)), Some(at_second(16)));
}

/// A run has stopped m1, which reported no leader before the stop. That earlier report must still show, together with
/// the stopped m2, that no majority can write.
#[test]
fn quiesced_survivor_still_sets_cutoff() {
    let quiesced = three_member_case(stopped_member(), stopped_member(), unreachable_member())
        .with_quiesced_member("m1", running_member(100));
    assert_eq!(cutoff_after_probe(&quiesced), Some(NOW));
}

/// Two recreated or manually restored members count as gone, but can still elect a leader and acknowledge writes. There
/// must be no cutoff until they lose that leader or are stopped, because those writes are lost too.
/// Covers requirement E19 (tests/README.md).
#[test]
fn emptied_majority_writes_until_stopped() {
    let blank = || running_member(3).with_leader("m2").with_wal_mark("new");
    let serving = three_member_case(running_member(100), blank(), blank());
    assert!(serving.assess().members["m2"].gone);
    assert_eq!(cutoff_after_probe(&serving), None);
    let alone = || running_member(3).with_wal_mark("new");
    assert_eq!(
        cutoff_after_probe(&three_member_case(running_member(100), alone(), alone())),
        Some(NOW),
        "they say that nobody leads"
    );
    let tries = || unresponsive_member().with_data_state(DataState::Empty);
    assert_eq!(
        cutoff_after_probe(&three_member_case(running_member(100), tries(), tries())),
        Some(NOW),
        "without a log nobody answers"
    );
    let fenced = three_member_case(
        running_member(100),
        member_without_data(DataState::Missing),
        member_without_data(DataState::Missing),
    );
    let fenced = fenced.with_quiesced_member("m2", blank()).with_quiesced_member("m3", blank());
    assert_eq!(cutoff_after_probe(&fenced), Some(NOW), "a run stopped them");
    let wiped = three_member_case(
        running_member(100),
        member_without_data(DataState::Missing),
        member_without_data(DataState::Missing),
    );
    let row = apply_probe(wiped.observed.clone().unwrap(), &wiped);
    assert!(row.write_cutoff.as_ref().unwrap().is_final);
    assert_eq!(
        apply_probe(row, &serving).write_cutoff,
        None,
        "their data is lost, and they write again"
    );
}

/// Covers requirements E11, E19 (tests/README.md).
#[test]
fn only_voters_confirm_promotion() {
    let row = last_known_state(&["m1", "m2", "+m3"], 100);
    let members = quorum_read_of(&["m1", "m2", "m3"], 100).members.values().cloned().collect();
    let view = Reading::known(PeerPortReading { version: "3.5.16".into(), members }, NOW, 1);
    let voters_by = |name: &str| {
        let mut case = three_member_case(
            running_member(100),
            stopped_member(),
            running_member(100).with_learner_role(),
        );
        case.observed = Some(row.clone());
        for (one, readings) in &mut case.evidence.members {
            readings.peer = if one.as_str() == name {
                view.clone()
            } else {
                unknown_reading(UnknownReadingCause::Tls)
            };
        }
        row.clone().with_promoted_learners(&case.evidence, &[]).quorum_read.voters().count()
    };
    assert_eq!([voters_by("m3"), voters_by("m1")], [2, 3]);
}

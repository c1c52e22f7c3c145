//! Tests of the verdict rules. Some cover the cases and known bugs of another repair system, which tests/README.md
//! lists under IDs such as B6 and B(b).

use super::{Judgement, Quorum, fixtures::*};
use crate::{
    base::{id::MemberName, time::Time},
    etcd::probe::{
        evidence::{DataState, Permanence},
        reading::UnknownReadingCause,
    },
};

mod members;
mod table;

fn member_names(list: &[&str]) -> Vec<MemberName> {
    list.iter().map(|name| MemberName::from(*name)).collect()
}

fn lost_verdict(survivors: &[&str], permanent: bool) -> Quorum {
    Quorum::Lost { survivors: member_names(survivors), permanent }
}

fn degraded_verdict(down: &[&str], can_lose: usize) -> Quorum {
    Quorum::Degraded { down: member_names(down), can_lose }
}

/// Checks the verdict, and that it and every member state have a reason. Covers requirement B9 (tests/README.md).
#[track_caller]
fn check_verdict(case: &VerdictCase, expected: &Quorum) -> Judgement {
    let judgement = case.assess();
    assert_eq!(judgement.quorum, *expected, "{}", judgement.reason);
    assert!(!judgement.reason.is_empty());
    assert!(judgement.members.values().all(|member| !member.why.is_empty()));
    judgement
}

fn case_with_leader() -> VerdictCase {
    empty_case().with_members(&["m1", "m2", "m3"], &running_member(100).with_leader("m1"))
}

fn healthy_case() -> VerdictCase {
    case_with_leader().with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 100))
}

/// Covers requirements B1, B2, B3 (tests/README.md).
#[test]
fn healthy_3_is_healthy() {
    let judgement = check_verdict(&healthy_case(), &Quorum::Healthy);
    assert_eq!(judgement.reason, "all 3 voters follow leader m1");
    assert_eq!(judgement.leader, Some(MemberName::from("m1")));
    assert_eq!(judgement.members["m1"].leader, Some(true));
    assert_eq!(judgement.members["m2"].leader, Some(false));
    assert!(judgement.voters_current);
}

/// Covers requirement E15 (tests/README.md).
#[test]
fn alarm_makes_cluster_degraded() {
    for kind in ["NOSPACE", "CORRUPT"] {
        let all = running_member(100).with_leader("m1").with_alarm(kind);
        let judgement = check_verdict(
            &healthy_case().with_members(&["m1", "m2", "m3"], &all),
            &degraded_verdict(&[], 1),
        );
        assert!(judgement.reason.contains(&format!("a {kind} alarm is raised")));
        assert!(judgement.reason.ends_with("all 3 voters follow leader m1"));
    }
}

/// Covers requirement B3 (tests/README.md).
#[test]
fn one_of_3_down_is_degraded() {
    let judgement = check_verdict(
        &healthy_case().with_member("m3", stopped_member()),
        &degraded_verdict(&["m3"], 0),
    );
    assert_eq!(
        judgement.reason,
        "leader m1 has a quorum, down: m3 (no etcd process runs on h3); the cluster can tolerate 0 more failures"
    );
}

/// Covers requirement B8 (tests/README.md).
#[test]
fn two_of_3_down_is_lost() {
    let case = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &stopped_member());
    let judgement = check_verdict(&case, &lost_verdict(&["m1"], false));
    assert!(
        judgement.reason.contains("2 of 3 voters are down (quorum needs 2)"),
        "{}",
        judgement.reason
    );
    let case = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &unreachable_member());
    let judgement = check_verdict(&case, &lost_verdict(&["m1"], false));
    assert!(!judgement.members["m2"].gone);
    let case = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &member_without_data(DataState::Missing));
    let judgement = check_verdict(&case, &lost_verdict(&["m1"], true));
    assert_eq!(judgement.members["m2"].permanence, Some(Permanence::DiskGone));
}

/// Covers requirements B8, E9 (tests/README.md).
#[test]
fn total_outage_is_lost_unless_isolated() {
    let outage = || empty_case().with_members(&["m1", "m2", "m3"], &unreachable_member());
    check_verdict(&outage(), &lost_verdict(&[], false));
    let judgement =
        check_verdict(&outage().with_control_targets(&[false, false]), &Quorum::Unknown);
    assert!(judgement.isolation.unwrap().contains("only 0 of 2 control targets"));
}

/// Two of three members run without a leader. The verdict must be `leaderless_alive`, so that the cluster is diagnosed
/// and not rebuilt, which would be bug B(b) in tests/README.md.
/// Covers requirements B6, E10 (tests/README.md).
#[test]
fn leaderless_2_of_3_is_leaderless_alive() {
    let case = empty_case()
        .with_members(&["m1", "m2"], &running_member(100))
        .with_member("m3", stopped_member());
    let judgement = check_verdict(&case, &Quorum::LeaderlessAlive);
    assert!(judgement.reason.contains("peer certificates"));
    check_verdict(
        &empty_case().with_members(&["m1", "m2", "m3"], &running_member(100)),
        &Quorum::LeaderlessAlive,
    );
}

/// Covers requirement B4 (tests/README.md).
#[test]
fn size_1_down_is_single() {
    check_verdict(
        &empty_case().with_last_known_voters(&["m1"], 100).with_member("m1", stopped_member()),
        &Quorum::Single,
    );
}

/// Covers requirement B4 (tests/README.md).
#[test]
fn size_1_total_outage_is_single() {
    let case = empty_case()
        .with_last_known_voters(&["m1"], 100)
        .with_member("m1", member_without_data(DataState::Missing));
    check_verdict(&case, &Quorum::Single);
}

const FIVE_MEMBERS: [&str; 5] = ["m1", "m2", "m3", "m4", "m5"];

/// Covers requirements B3, B8 (tests/README.md).
#[test]
fn three_of_5_down_is_lost() {
    let case = empty_case()
        .with_last_known_voters(&FIVE_MEMBERS, 100)
        .with_members(&FIVE_MEMBERS[..2], &running_member(100))
        .with_members(&FIVE_MEMBERS[2..], &stopped_member());
    check_verdict(&case, &lost_verdict(&["m1", "m2"], false));
}

/// Covers requirement B3 (tests/README.md).
#[test]
fn two_of_5_down_is_degraded() {
    let case = || {
        empty_case()
            .with_quorum_read(quorum_read_of(&FIVE_MEMBERS, 100))
            .with_members(&FIVE_MEMBERS, &running_member(100).with_leader("m3"))
    };
    check_verdict(
        &case().with_members(&FIVE_MEMBERS[3..], &stopped_member()),
        &degraded_verdict(&["m4", "m5"], 0),
    );
    check_verdict(&case().with_member("m5", stopped_member()), &degraded_verdict(&["m5"], 1));
}

/// If only one member reports a leader, the verdict is unknown until a linearizable read confirms that there is one.
/// Covers requirement B5 (tests/README.md).
#[test]
fn stale_leader_is_unknown_until_confirmed() {
    let stale = || {
        let case = empty_case().with_member("m1", running_member(100).with_leader("m2"));
        case.with_members(&["m2", "m3"], &stopped_member())
    };
    let judgement = check_verdict(&stale(), &Quorum::Unknown);
    assert!(judgement.reason.contains("only m1 reports"), "{}", judgement.reason);
    check_verdict(
        &stale().with_member("m1", running_member(100).with_leader("m1")),
        &Quorum::Unknown,
    );
    check_verdict(&stale().with_member("m1", running_member(100)), &lost_verdict(&["m1"], false));
    check_verdict(
        &stale().with_member("m2", running_member(100).with_leader("m2")),
        &Quorum::Unknown,
    );
    let read = empty_case()
        .with_member("m1", running_member(100).with_leader("m1"))
        .with_members(&["m2", "m3"], &unknown_member())
        .with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 100));
    check_verdict(&read, &degraded_verdict(&[], 0));
}

/// A member whose metrics say that it is the leader is not believed on that evidence alone. It is accepted as the
/// leader once a second member names it.
#[test]
fn metrics_confirm_named_leader() {
    let lone = || {
        let case = empty_case()
            .with_member("m1", unresponsive_member().with_metrics(member_id_of("m1"), 100, true));
        case.with_members(&["m2", "m3"], &stopped_member())
    };
    check_verdict(&lone(), &Quorum::Unknown);
    let named = lone().with_member("m2", running_member(100).with_leader("m1"));
    assert_eq!(named.assess().leader, Some(MemberName::from("m1")));
    check_verdict(
        &named.with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 100)),
        &degraded_verdict(&["m3"], 0),
    );
}

/// A learner is not a survivor, and the leader that it reports is ignored.
/// Covers requirements B1, B8, B21 (tests/README.md).
#[test]
fn learner_does_not_prevent_lost() {
    let case = empty_case()
        .with_last_known_voters(&["m1", "m2", "m3", "+m4"], 100)
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &stopped_member())
        .with_member("m4", running_member(100).with_learner_role().with_leader("m2"));
    let judgement = check_verdict(&case, &lost_verdict(&["m1"], false));
    assert_eq!(judgement.voters, member_names(&["m1", "m2", "m3"]));
    let fourth = &judgement.members["m4"];
    assert_eq!((fourth.learner, fourth.voter), (Some(true), false));
    let case = empty_case()
        .with_last_known_voters(&["m1", "m2", "+m3"], 100)
        .with_member("m1", running_member(100));
    let case = case
        .with_member("m2", stopped_member())
        .with_member("m3", running_member(100).with_learner_role().with_leader("m2"));
    check_verdict(&case, &lost_verdict(&["m1"], false));
}

/// If the only response is a learner's error "rpc not supported for learner", plain or wrapped, the verdict is unknown:
/// the error says nothing about the voters.
/// Covers requirement B7 (tests/README.md).
#[test]
fn learner_rejection_gives_unknown() {
    for cause in [UnknownReadingCause::Unsupported, UnknownReadingCause::Conflicting] {
        let case = empty_case()
            .with_last_known_voters(&["m1", "m2", "m3", "+m4"], 100)
            .with_members(&["m1", "m2", "m3"], &unknown_member())
            .with_member("m4", unknown_member().with_client_error(cause));
        check_verdict(&case, &Quorum::Unknown);
    }
}

/// Covers requirement B20 (tests/README.md).
#[test]
fn unseen_cluster_is_forming() {
    let case = empty_case()
        .without_last_known_state()
        .with_members(&["m1", "m2", "m3"], &member_without_data(DataState::Missing));
    check_verdict(&case.with_control_targets(&[false]), &Quorum::Forming);
    let first = healthy_case()
        .without_last_known_state()
        .with_quorum_read(quorum_read_of(&["m1", "m2", "m3"], 1));
    check_verdict(&first, &Quorum::Healthy);
}

/// Covers requirement E9 (tests/README.md). Avoids bug B(c): quorate reports its own network isolation.
#[test]
fn failed_control_targets_mean_isolation() {
    let outage = || {
        empty_case()
            .with_member("m1", running_member(100))
            .with_members(&["m2", "m3"], &stopped_member())
    };
    for (control, isolation) in [
        (&[true, false, false][..], true),
        (&[false][..], true),
        (&[true, false][..], false),
        (&[true][..], false),
        (&[][..], false),
    ] {
        let judgement = outage().with_control_targets(control).assess();
        assert_eq!(judgement.isolation.is_some(), isolation, "{control:?}");
        let expected = if isolation { "unknown" } else { "lost" };
        assert_eq!(judgement.quorum.label(), expected);
    }
    assert_eq!(healthy_case().with_control_targets(&[false]).assess().quorum, Quorum::Unknown);
}

/// When probes get no readings from a majority, the verdict must be unknown, not lost. The cause may be quorate's own
/// network (bug B(c) in tests/README.md).
/// Covers requirement E9 (tests/README.md).
#[test]
fn silence_alone_is_unknown() {
    let judgement = check_verdict(
        &empty_case().with_members(&["m1", "m2", "m3"], &unknown_member()),
        &Quorum::Unknown,
    );
    assert_eq!(judgement.members["m1"].alive, None);
    let case = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &unknown_member());
    check_verdict(&case, &Quorum::Unknown);
}

/// Covers requirement E9 (tests/README.md).
#[test]
fn single_source_never_gives_lost() {
    let network = || {
        unknown_member()
            .without_host_readings()
            .without_prometheus()
            .with_client_error(UnknownReadingCause::Refused)
    };
    let up = running_member(100).without_host_readings().without_prometheus();
    check_verdict(
        &empty_case().with_member("m1", up).with_members(&["m2", "m3"], &network()),
        &Quorum::Unknown,
    );
    let mut host = member_without_data(DataState::Missing)
        .without_prometheus()
        .with_client_error(UnknownReadingCause::NotConfigured);
    host.0.metrics = unknown_reading(UnknownReadingCause::NotConfigured);
    let judgement =
        check_verdict(&empty_case().with_members(&["m1", "m2", "m3"], &host), &Quorum::Unknown);
    assert!(judgement.reason.contains("only one source"), "{}", judgement.reason);
}

/// Covers requirement E9 (tests/README.md).
#[test]
fn second_source_allows_lost() {
    let case = empty_case().with_member("m1", running_member(100).without_host_readings());
    check_verdict(
        &case.with_members(&["m2", "m3"], &unreachable_member().without_host_readings()),
        &lost_verdict(&["m1"], false),
    );
    let case = empty_case().with_member("m1", running_member(100).without_prometheus());
    check_verdict(
        &case.with_members(&["m2", "m3"], &stopped_member().without_prometheus()),
        &lost_verdict(&["m1"], false),
    );
    let stale = unknown_member().without_host_readings();
    check_verdict(&empty_case().with_members(&["m1", "m2", "m3"], &stale), &Quorum::Unknown);
}

/// Covers requirement E20 (tests/README.md).
#[test]
fn even_sizes_need_strict_majority() {
    let two = empty_case()
        .with_last_known_voters(&["m1", "m2"], 100)
        .with_member("m1", running_member(100))
        .with_member("m2", stopped_member());
    check_verdict(&two, &lost_verdict(&["m1"], false));
    let four = ["m1", "m2", "m3", "m4"];
    let case = empty_case()
        .with_last_known_voters(&four, 100)
        .with_members(&four[..2], &running_member(100));
    check_verdict(
        &case.with_members(&four[2..], &stopped_member()),
        &lost_verdict(&["m1", "m2"], false),
    );
    let case = empty_case()
        .with_quorum_read(quorum_read_of(&four, 100))
        .with_members(&four[..3], &running_member(100).with_leader("m1"));
    check_verdict(&case.with_member("m4", stopped_member()), &degraded_verdict(&["m4"], 0));
}

/// The voters are taken from the latest member list, not from an older list or from the inventory.
/// Covers requirement E11 (tests/README.md).
#[test]
fn quorum_uses_latest_voter_list() {
    let grown = healthy_case().with_members(&["m4", "m5"], &running_member(100).with_leader("m1"));
    assert_eq!(check_verdict(&grown, &Quorum::Healthy).voters, member_names(&["m1", "m2", "m3"]));
    let grown = grown.with_quorum_read(quorum_read_of(&FIVE_MEMBERS, 101));
    assert_eq!(check_verdict(&grown, &Quorum::Healthy).voters, member_names(&FIVE_MEMBERS));
    let case = empty_case()
        .with_last_known_voters(&FIVE_MEMBERS, 100)
        .with_members(&["m1", "m2", "m3"], &running_member(100));
    check_verdict(&case, &Quorum::LeaderlessAlive);
}

/// Two of the three last known voters are down, but the third follows a leader that joined after quorate last read the
/// member list. The verdict must be unknown, not lost.
/// Covers requirement E11 (tests/README.md).
#[test]
fn grown_cluster_is_not_lost() {
    let case = empty_case().with_members(&["m1", "m2"], &stopped_member());
    let case = case.with_members(&["m3", "m4", "m5"], &running_member(100).with_leader("m4"));
    let judgement = check_verdict(&case, &Quorum::Unknown);
    assert_eq!(judgement.leader, Some(MemberName::from("m4")));
}

/// Covers requirement E11 (tests/README.md). A voter that cannot be probed is neither down nor alive.
#[test]
fn voter_outside_inventory_is_unknown() {
    let url = "https://10.9.9.9:2380";
    let case = empty_case()
        .with_last_known_voters(&["m1", "m2", url], 100)
        .with_member("m1", running_member(100));
    let judgement = check_verdict(&case.with_member("m2", stopped_member()), &Quorum::Unknown);
    assert_eq!(judgement.members[url].alive, None);
    assert!(judgement.reason.contains("not in the inventory"), "{}", judgement.reason);
}

/// A member that was removed has no vote, even if it is the only one that answers.
/// Covers requirement E12 (tests/README.md).
#[test]
fn a_removed_member_is_no_survivor() {
    let case = empty_case()
        .with_last_known_voters(&["m2", "m3", "m4"], 100)
        .with_member("m1", running_member(100));
    let judgement = check_verdict(
        &case.with_members(&["m2", "m3", "m4"], &stopped_member()),
        &lost_verdict(&[], false),
    );
    assert!(!judgement.members["m1"].voter);
}

/// With a leader and one unknown voter, the cluster is degraded but no voter is listed as down.
#[test]
fn unknown_voter_is_not_down() {
    let judgement = check_verdict(
        &healthy_case().with_member("m3", unknown_member()),
        &degraded_verdict(&[], 0),
    );
    assert!(judgement.reason.contains("not known to follow: m3"), "{}", judgement.reason);
    check_verdict(
        &healthy_case().with_member("m3", unresponsive_member()),
        &degraded_verdict(&[], 0),
    );
    check_verdict(
        &healthy_case()
            .with_member("m3", unresponsive_member().with_metrics(member_id_of("m3"), 100, true)),
        &Quorum::Healthy,
    );
}

/// Identical readings taken 61 s apart must give identical results. A verdict must not treat the time between two
/// probes as evidence of an outage (bug B(j) in tests/README.md).
#[test]
fn probes_are_judged_independently() {
    let outage = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &stopped_member());
    let mut late = empty_case()
        .with_member("m1", running_member(100))
        .with_members(&["m2", "m3"], &stopped_member());
    late.evidence.at = Time(NOW.0 + 61_000);
    assert_eq!(outage.assess(), late.assess());
    check_verdict(&healthy_case(), &Quorum::Healthy);
}

#[test]
fn verdict_labels_are_stable() {
    let all = [
        Quorum::Forming,
        Quorum::Single,
        Quorum::Healthy,
        degraded_verdict(&[], 0),
        Quorum::LeaderlessAlive,
        lost_verdict(&[], false),
        Quorum::Unknown,
    ];
    let words: Vec<_> = all.iter().map(Quorum::label).collect();
    assert_eq!(words.join(" "), "forming single healthy degraded leaderless_alive lost unknown");
    assert!(all.iter().all(|quorum| quorum.to_string() == quorum.label()));
}

/// Covers requirement B9 (tests/README.md).
#[test]
fn reason_omits_exited_leader() {
    let reason = healthy_case().with_member("m1", stopped_member()).assess().reason;
    assert!(reason.starts_with("a leader has a quorum, down: m1"), "{reason}");
}

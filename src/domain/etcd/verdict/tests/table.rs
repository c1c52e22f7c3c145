//! Tests the verdict rules in their order, one situation each.

use super::{FIVE_MEMBERS, case_with_leader, degraded_verdict, healthy_case, lost_verdict};
use crate::{
    base::id::EtcdId,
    etcd::{
        probe::{
            evidence::{DataState, QuorumRead},
            reading::UnknownReadingCause,
        },
        verdict::{Quorum, fixtures::*},
    },
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const EXPIRED_CERTIFICATE_ERROR: &str =
    "the client certificate /c.crt of quorate expired on 2026-01-01: renew it";

fn check_verdict_and_reason(situation: &str, case: &VerdictCase, expected: &Quorum, says: &str) {
    let judgement = case.assess();
    assert_eq!(judgement.quorum, *expected, "{situation}: {}", judgement.reason);
    assert!(judgement.reason.contains(says), "{situation}: {}", judgement.reason);
}

/// Covers requirements B3, B4, B5, B6, B8, B20, E9 (tests/README.md).
#[test]
fn verdict_rules_apply_in_order() {
    let isolated = || healthy_case().with_control_targets(&[false]);
    let one_down = || healthy_case().with_member("m3", stopped_member());
    let read_fails = || case_with_leader().with_failed_read("8 s");
    let read_rejected = || case_with_leader().with_rejected_read("see `auth`");
    let rows = [
        (
            "never seen",
            case_with_leader().without_last_known_state().with_failed_read("m1 times out"),
            Quorum::Forming,
            "m1 times out",
        ),
        ("blind", isolated(), Quorum::Unknown, "network-isolated"),
        (
            "two clusters",
            case_with_leader()
                .with_split_brain(split_brain_reads())
                .with_rebuilt_cluster(CLUSTER_ID),
            Quorum::Unknown,
            "two clusters, each with its own leader",
        ),
        (
            "one voter",
            case_with_leader().with_last_known_voters(&["m1"], 100),
            Quorum::Single,
            "the cluster has a single voter, m1; not in the cluster: m2 and m3",
        ),
        ("a read succeeds", healthy_case(), Quorum::Healthy, "all 3 voters follow leader m1"),
        ("one is down", one_down(), degraded_verdict(&["m3"], 0), "m3"),
        ("no read succeeds", read_fails(), Quorum::Unknown, "(8 s); check their disks"),
        ("no read is let in", read_rejected(), Quorum::Unknown, "reads: see `auth`"),
        (
            "a lone claim",
            empty_case()
                .with_members(&ALL_MEMBERS, &stopped_member())
                .with_member("m1", running_member(100).with_leader("m1")),
            Quorum::Unknown,
            "only m1 reports",
        ),
        (
            "two of three say none",
            empty_case()
                .with_members(&ALL_MEMBERS, &running_member(100))
                .with_member("m3", unknown_member()),
            Quorum::LeaderlessAlive,
            "none has a leader",
        ),
        (
            "two of three are gone",
            empty_case()
                .with_members(&ALL_MEMBERS, &member_without_data(DataState::Missing))
                .with_member("m1", running_member(100)),
            lost_verdict(&["m1"], true),
            "2 of 3 voters are down",
        ),
        (
            "nothing is known",
            empty_case().with_members(&ALL_MEMBERS, &unknown_member()),
            Quorum::Unknown,
            "m1, m2 and m3",
        ),
    ];
    for (situation, case, expected, says) in &rows {
        check_verdict_and_reason(situation, case, expected, says);
    }
}

/// Two conflicting member lists: one from the old cluster's majority (m2 and m3), which has returned, and one from the
/// rebuilt cluster (m1, with m2 as a learner).
fn split_brain_reads() -> [QuorumRead; 2] {
    let old = QuorumRead { cluster_id: EtcdId(0x01d), ..quorum_read_of(&["m2", "m3"], 100) };
    [old, quorum_read_of(&["m1", "+m2"], 100)]
}

/// When the old majority returns beside a rebuilt cluster, the run must still see the rebuilt cluster's members, so
/// that it can remove the learner that it added. The verdict must be unknown, so that the run cannot succeed.
/// Covers requirement E5 (tests/README.md).
#[test]
fn split_after_rebuild_is_unknown() {
    let case = empty_case()
        .with_member("m1", running_member(100).with_leader("m1"))
        .with_split_brain(split_brain_reads());
    let judgement = case.assess();
    assert_eq!(judgement.quorum, Quorum::Single, "without a run the one that was seen last counts");
    assert!(judgement.reason.contains("two clusters"), "{}", judgement.reason);
    let judgement = case.with_rebuilt_cluster(CLUSTER_ID).assess();
    assert_eq!((judgement.quorum, judgement.voters_current), (Quorum::Unknown, true));
    assert_eq!((judgement.voters.len(), judgement.members["m2"].learner), (1, Some(true)));
}

/// One voter's report of no leader is not enough for `leaderless_alive`, because the others may have elected one. Their
/// metrics or host readings must rule that out, or they must be down.
/// Covers requirements B6, E10 (tests/README.md).
#[test]
fn leaderless_must_exclude_hidden_leader() {
    let one_says = |others: &MemberReadingsBuilder| {
        empty_case().with_members(&ALL_MEMBERS, others).with_member("m1", running_member(100))
    };
    let none = |name: &str| unresponsive_member().with_metrics(member_id_of(name), 100, false);
    check_verdict_and_reason(
        "they may follow each other",
        &one_says(&unresponsive_member()),
        &Quorum::Unknown,
        "the others is unknown",
    );
    let by_metrics = one_says(&unresponsive_member())
        .with_member("m2", none("m2"))
        .with_member("m3", none("m3"));
    check_verdict_and_reason(
        "their metrics say none",
        &by_metrics,
        &Quorum::LeaderlessAlive,
        "3 of 3",
    );
    let one_dead = one_says(&unresponsive_member()).with_member("m3", stopped_member());
    check_verdict_and_reason(
        "one of them alone is not a majority",
        &one_dead,
        &Quorum::LeaderlessAlive,
        "2 of 3",
    );
    let five = empty_case()
        .with_last_known_voters(&FIVE_MEMBERS, 100)
        .with_members(&FIVE_MEMBERS, &unresponsive_member())
        .with_member("m1", running_member(100));
    check_verdict_and_reason(
        "four of five may have one",
        &five,
        &Quorum::Unknown,
        "the others is unknown",
    );
}

/// If no voter can be queried, the verdict must be unknown instead of `leaderless_alive`. The members may be healthy,
/// with only quorate cut off or rejected.
/// Covers requirements E9, E10, E16 (tests/README.md).
#[test]
fn unqueried_voters_are_never_leaderless() {
    let silent_all = empty_case().with_members(&ALL_MEMBERS, &unresponsive_member());
    check_verdict_and_reason(
        "their processes run",
        &silent_all,
        &Quorum::Unknown,
        "no voter could be queried",
    );
    let scraped =
        empty_case().with_members(&ALL_MEMBERS, &unresponsive_member().with_prometheus_up(true));
    check_verdict_and_reason(
        "Prometheus reaches them",
        &scraped,
        &Quorum::Unknown,
        "no voter could be queried",
    );
    let led = ALL_MEMBERS.iter().fold(empty_case(), |case, name| {
        case.with_member(name, unresponsive_member().with_metrics(member_id_of(name), 100, true))
    });
    check_verdict_and_reason(
        "their metrics name a leader",
        &led,
        &Quorum::Unknown,
        "cannot reach the client port",
    );
    for others in [
        unresponsive_member(),
        unknown_member(),
        unreachable_member(),
        unknown_member().without_host_readings(),
    ] {
        let refused = empty_case()
            .with_members(&ALL_MEMBERS, &others.with_tls_rejection(EXPIRED_CERTIFICATE_ERROR));
        check_verdict_and_reason(
            "our certificate expired",
            &refused,
            &Quorum::Unknown,
            EXPIRED_CERTIFICATE_ERROR,
        );
        let members = refused.assess().members;
        assert!(members.values().all(|member| member.alive != Some(false) && !member.gone));
        assert!(members.values().all(|member| member.is_proven_idle == Some(false)));
    }
    let denied = empty_case().with_members(
        &ALL_MEMBERS,
        &unreachable_member().with_client_error(UnknownReadingCause::Auth),
    );
    check_verdict_and_reason("our user is refused", &denied, &Quorum::Unknown, "cannot be queried");
    check_verdict_and_reason(
        "all are dead",
        &empty_case().with_members(&ALL_MEMBERS, &stopped_member()),
        &lost_verdict(&[], false),
        "3 of 3",
    );
}

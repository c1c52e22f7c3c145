//! Tests which quorum reads are trusted and stored, and when they start an epoch (a new history of the cluster).

use super::*;
use crate::{
    base::id::EtcdId,
    etcd::verdict::fixtures::{CLUSTER_ID, NOW, last_known_state, quorum_read_of},
    inventory::sample,
};

const THREE_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

fn at_second(seconds: i64) -> Time {
    Time(NOW.0 + seconds * 1000)
}

fn with_wal_marks(mark: &str) -> RetainedReadings {
    let marks =
        THREE_MEMBERS.iter().map(|name| (MemberName::from(*name), mark.to_owned())).collect();
    RetainedReadings { wal_identities: marks, ..RetainedReadings::default() }
}

/// A read that began at this second and took no time.
fn quorum_read_at(second: i64, revision: i64) -> QuorumRead {
    QuorumRead { began: at_second(second), ..quorum_read_of(&THREE_MEMBERS, revision) }
}

fn state_after_reads(reads: &[(i64, i64)]) -> LastKnownState {
    let fold = |row, (second, revision): &(i64, i64)| {
        Some(LastKnownState::from_quorum_read(
            row,
            quorum_read_at(*second, *revision),
            with_wal_marks("a"),
            at_second(*second),
            0,
        ))
    };
    reads.iter().fold(None, fold).expect("there is at least one")
}

#[test]
fn a_recovery_begins_an_epoch() {
    let row = state_after_reads(&[(0, 100), (10, 110)]);
    let again = LastKnownState::from_quorum_read(
        Some(row.clone()),
        quorum_read_at(20, 111),
        with_wal_marks("a"),
        at_second(20),
        0,
    );
    assert_eq!(again.reads, [(at_second(0), 100), (at_second(10), 110), (at_second(20), 111)]);
    let recovered = LastKnownState::from_quorum_read(
        Some(row),
        quorum_read_at(30, 60),
        with_wal_marks("b"),
        at_second(30),
        1,
    );
    assert_eq!(recovered.epoch, Epoch { cluster_id: CLUSTER_ID, recoveries: 1 });
    assert_eq!(
        (recovered.reads.as_slice(), recovered.highest_revision),
        (&[(at_second(30), 60)][..], 60)
    );
    assert_eq!(recovered.wal_identities, with_wal_marks("b").wal_identities);
}

/// A read from emptied members must not overwrite the last known state, even if they have the old IDs.
/// Covers requirements E4, E19 (tests/README.md).
#[test]
fn lower_revision_is_not_stored() {
    let row = state_after_reads(&[(0, 100), (10, 110)]);
    for cluster_id in [CLUSTER_ID, EtcdId(0xbad)] {
        let blank = QuorumRead { cluster_id, ..quorum_read_at(20, 3) };
        assert_eq!(
            LastKnownState::from_quorum_read(
                Some(row.clone()),
                blank,
                with_wal_marks("new"),
                at_second(20),
                0
            ),
            row
        );
    }
    let late = LastKnownState::from_quorum_read(
        Some(row.clone()),
        quorum_read_at(9, 120),
        with_wal_marks("a"),
        at_second(9),
        0,
    );
    assert_eq!(late, row);
    let restored = QuorumRead { cluster_id: EtcdId(0xbad), ..quorum_read_at(20, 5000) };
    let restored = LastKnownState::from_quorum_read(
        Some(row),
        restored,
        with_wal_marks("new"),
        at_second(20),
        0,
    );
    assert_eq!((restored.reads.len(), restored.epoch.cluster_id), (1, EtcdId(0xbad)));
}

#[test]
fn new_member_id_drops_mark() {
    let row = state_after_reads(&[(0, 100)]);
    let mut set = quorum_read_at(10, 101);
    Arc::make_mut(&mut set.members).get_mut("m3").unwrap().id = EtcdId(33);
    Arc::make_mut(&mut set.members).remove("m2");
    let row = LastKnownState::from_quorum_read(
        Some(row),
        set,
        RetainedReadings::default(),
        at_second(10),
        0,
    );
    assert_eq!(row.wal_identities.keys().map(MemberName::as_str).collect::<Vec<_>>(), ["m1"]);
}

/// Covers requirement E14 (tests/README.md).
#[test]
fn new_member_id_drops_version() {
    let versions = |told: &[(&str, &str)]| {
        let versions = told.iter().map(|(name, version)| ((*name).into(), (*version).into()));
        RetainedReadings { versions: versions.collect(), ..RetainedReadings::default() }
    };
    let told = |row: &LastKnownState| {
        let told = row.versions.iter().map(|(name, version)| format!("{name} {version}"));
        told.collect::<Vec<_>>()
    };
    let first = versions(&[("m1", "3.5.16"), ("m2", "3.5.16"), ("m9", "3.4.0")]);
    let row =
        LastKnownState::from_quorum_read(None, quorum_read_at(0, 100), first, at_second(0), 0);
    assert_eq!(told(&row), ["m1 3.5.16", "m2 3.5.16"], "m9 is no member");
    let row = LastKnownState::from_quorum_read(
        Some(row),
        quorum_read_at(9, 101),
        versions(&[("m1", "3.6.1")]),
        at_second(9),
        0,
    );
    assert_eq!(told(&row), ["m1 3.6.1", "m2 3.5.16"]);
    let mut other = quorum_read_at(10, 102);
    Arc::make_mut(&mut other.members).get_mut("m2").unwrap().id = EtcdId(22);
    let row = LastKnownState::from_quorum_read(
        Some(row),
        other,
        RetainedReadings::default(),
        at_second(10),
        0,
    );
    assert_eq!(told(&row), ["m1 3.6.1"]);
}

/// Dropping old reads must keep the stored list short, and barely widen the loss window for any survivor revision.
#[test]
fn old_reads_are_thinned() {
    let every = 10;
    let row = state_after_reads(&(0..50_000).map(|n| (n * every, n)).collect::<Vec<_>>());
    assert!((50..150).contains(&row.reads.len()), "{}", row.reads.len());
    let now = 49_999 * every;
    for held in [0, 1, 17, 40_000, 49_000, 49_990, 49_998, 49_999] {
        let kept = row.reads.iter().rev().find(|(_, revision)| *revision <= held).unwrap();
        let (found, best) =
            (at_second(now).since(kept.0), at_second(now).since(at_second(held * every)));
        assert!(found <= best + best / 7 + Duration::from_secs(10), "{held}: {found:?} {best:?}");
    }
}

#[test]
fn idle_cluster_keeps_latest_read() {
    let row = state_after_reads(&(0..100).map(|n| (n * 10, 7)).collect::<Vec<_>>());
    assert_eq!(row.reads, [(at_second(990), 7)]);
}

#[test]
fn peak_rate_has_two_bounds() {
    let busiest = |reads: &[(i64, i64)]| {
        let busiest = state_after_reads(reads).peak_rate;
        (busiest.mean_per_second, busiest.at_once)
    };
    assert_eq!(busiest(&[(0, 100), (10, 319), (20, 320)]), (20, 219));
    assert_eq!(busiest(&[(0, 100), (100, 9000)]), (0, 0), "who knows how they came");
    assert_eq!(busiest(&[(0, 100)]), (0, 0));
}

/// Covers requirements E11, E20 (tests/README.md).
#[test]
fn renames_members_by_peer_url() {
    let known = last_known_state(&["m1", "m2", "http://m3:2380"], 100);
    let asked_as_before = ProbeConfigHashes::from([("m1".into(), 1), ("m2".into(), 2)]);
    let named = |peers: [(&str, &str); 3], config_hashes: &ProbeConfigHashes| {
        let mut row =
            LastKnownState { config_hashes: Arc::new(asked_as_before.clone()), ..known.clone() };
        let template = sample::cluster(["m1"]).etcd.members.remove(0);
        let one = |(name, peer): (&str, &str)| Member {
            name: name.into(),
            peer: format!("http://{peer}:2380/"),
            ..template.clone()
        };
        Arc::make_mut(&mut row.quorum_read.members).get_mut("http://m3:2380").unwrap().peer_urls =
            vec!["http://M3:2380".into()];
        row.rename_to_match_inventory(&peers.map(one), config_hashes);
        let marks = row.wal_identities.iter().map(|(name, mark)| format!("{name} {mark}"));
        (
            row.quorum_read.members.keys().map(ToString::to_string).collect::<Vec<_>>(),
            marks.collect::<Vec<_>>(),
        )
    };
    let new_hashes = ProbeConfigHashes::from([("m1".into(), 3), ("m2".into(), 4)]);
    let (members, marks) = named([("m1", "m1"), ("m2", "m2"), ("m3", "m3")], &asked_as_before);
    assert_eq!(members, ["m1", "m2", "m3"], "its entry was added");
    assert_eq!(marks[2], "m3 wal-http://m3:2380");
    let (members, marks) = named([("a", "m1"), ("m1", "m2"), ("m3", "m3")], &new_hashes);
    assert_eq!(members, ["a", "m1", "m3"], "renamed, also crosswise");
    assert_eq!(marks[1], "m1 wal-m2");
    // A rename that would give two members one name is skipped.
    let (members, _) = named([("m2", "m1"), ("b", "elsewhere"), ("c", "elsewhere")], &new_hashes);
    assert_eq!(members, ["http://m3:2380", "m1", "m2"]);
    // The inventory swaps the peer URLs of m1 and m2, but their probe configuration is unchanged. Each name must keep
    // its stored member.
    let (_, marks) = named([("m1", "m2"), ("m2", "m1"), ("m3", "m3")], &asked_as_before);
    assert_eq!(marks[..2], ["m1 wal-m1", "m2 wal-m2"]);
}

/// Covers requirements E4, E5 (tests/README.md).
#[test]
fn giving_up_majority_needs_intent() {
    let row = last_known_state(&THREE_MEMBERS, 100);
    let count =
        |later: &QuorumRead, is_meant| row.given_up_members_after(later, |_, _| is_meant).len();
    let (two, one) =
        (quorum_read_of(&THREE_MEMBERS[..2], 100), quorum_read_of(&THREE_MEMBERS[..1], 100));
    let other = QuorumRead { cluster_id: EtcdId(7), ..quorum_read_of(&THREE_MEMBERS, 100) };
    assert_eq!([count(&row.quorum_read, true), count(&two, false)], [0, 1]);
    assert_eq!([count(&one, false), count(&one, true)], [0, 2]);
    assert_eq!([count(&other, false), count(&other, true)], [0, 3]);
    let long = LastKnownState {
        given_up: vec![(EtcdId(1), EtcdId(2)); GIVEN_UP_MEMBERS_MAX],
        ..row.clone()
    };
    let kept = long.given_up_members_after(&two, |_, _| false);
    assert_eq!(
        (kept.len(), kept[0].0, kept[GIVEN_UP_MEMBERS_MAX - 1].0),
        (GIVEN_UP_MEMBERS_MAX, EtcdId(1), CLUSTER_ID)
    );
}

/// Covers requirement E11 (tests/README.md).
#[test]
fn moved_entry_needs_new_url() {
    let template = sample::cluster(["m1"]).etcd.members.remove(0);
    let entry = |peer: &str| Member { peer: peer.into(), ..template.clone() };
    let mut row = LastKnownState {
        source_trust: SmallMap::default(),
        ..last_known_state(&THREE_MEMBERS, 100)
    };
    let listed = row.quorum_read.members["m1"].peer_urls[0].clone();
    let (alias, new) = (entry("http://alias:1"), entry("http://new:1"));
    row.peer_url_mismatches = row.peer_url_mismatches(std::slice::from_ref(&alias));
    assert_eq!(
        [&entry(&listed), &alias, &new].map(|it| row.has_entry_moved(it)),
        [false, false, true]
    );
    row.source_trust.insert("m1".into(), MemberSourceTrust::default());
    assert!(!row.has_entry_moved(&new), "its host is the one that showed it");
}

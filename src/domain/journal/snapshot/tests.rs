//! Tests snapshot encoding and decoding. `engine/tests/snapshots.rs` checks that a snapshot matches a full replay.

use super::*;
use crate::journal::record::Record;

const SAMPLE_V1: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v1.json");

const SAMPLE_V2: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v2.json");
const SAMPLE_V3: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v3.json");
const SAMPLE_V4: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v4.json");
const SAMPLE_V5: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v5.json");
const SAMPLE_V6: &str = include_str!("../../../../tests/fixtures/journal/snapshot-v6.json");

#[test]
fn snapshot_fixtures_round_trip() {
    for sample in [SAMPLE_V1, SAMPLE_V2, SAMPLE_V3, SAMPLE_V4, SAMPLE_V5, SAMPLE_V6] {
        let snapshot = Snapshot::decode(sample.trim_end().as_bytes()).unwrap();
        assert!(!snapshot.incidents.is_empty() && !snapshot.runs.is_empty());
        assert!(!snapshot.ledgers.is_empty() && !snapshot.losses.is_empty());
        let written = String::from_utf8(snapshot.encode().unwrap()).unwrap();
        assert_eq!(written, sample.trim_end());
    }
}

#[test]
fn power_records_survive_a_snapshot() {
    let mappings = include_str!("../../../../tests/fixtures/journal/v3/power_mapping_checked.json");
    let risks = include_str!("../../../../tests/fixtures/journal/v3/boot_risk_changed.json");
    let mut state = ClusterState::default();
    for (kind, records) in [("power_mapping_checked", mappings), ("boot_risk_changed", risks)] {
        for body in records.lines() {
            state.apply(&Record::decode(kind, 3, body).unwrap(), Time(0)).unwrap();
        }
    }
    let bytes = Snapshot::capture(&state, Time(0)).encode().unwrap();
    let restored = Snapshot::decode(&bytes).unwrap().restore(ClusterState::default(), 8);
    assert_eq!((restored.power_mappings.len(), restored.boot_risks.len()), (3, 3));
    assert_eq!(restored.power_mappings, state.power_mappings);
    assert_eq!(restored.boot_risks, state.boot_risks);
}

#[test]
fn discovered_members_survive_a_snapshot() {
    let body = include_str!("../../../../tests/fixtures/journal/v3/members_discovered.json");
    let mut state = ClusterState::default();
    state.apply(&Record::decode("members_discovered", 3, body).unwrap(), Time(0)).unwrap();
    let bytes = Snapshot::capture(&state, Time(0)).encode().unwrap();
    let restored = Snapshot::decode(&bytes).unwrap().restore(ClusterState::default(), 1);
    assert_eq!(restored.discovered.members.len(), 1);
    assert_eq!(restored.discovered, state.discovered);
}

#[test]
fn diagnostics_survive_a_snapshot_without_output() {
    let opened = include_str!("../../../../tests/fixtures/journal/v1/incident_opened.json");
    let started = include_str!("../../../../tests/fixtures/journal/v3/diagnostic_started.json");
    let ended = include_str!("../../../../tests/fixtures/journal/v3/diagnostic_ended.json");
    let closed = r#"{"incident":"inc_01a1fd77-06ef-74b3-8f59-580b4a65150a","event":"incident_closed","outcome":"deleted"}"#;
    let mut state = ClusterState::default();
    for (kind, records, summaries) in [
        ("incident_opened", opened, 0),
        ("diagnostic_started", started, 0),
        ("incident_closed", closed, 0),
        ("diagnostic_ended", ended, 1),
    ] {
        for body in records.lines() {
            state.apply(&Record::decode(kind, 3, body).unwrap(), Time(0)).unwrap();
        }
        assert_eq!(Snapshot::capture(&state, Time(0)).incidents.len(), summaries, "{kind}");
    }
    let bytes = Snapshot::capture(&state, Time(0)).encode().unwrap();
    let snapshot = Snapshot::decode(&bytes).unwrap();
    let diagnostics = snapshot.incidents[0].diagnostics.iter();
    let kept: Vec<_> = diagnostics.map(|one| (one.run.is_some(), one.output.len())).collect();
    assert_eq!(kept, [(true, 0), (false, 0)]);
}

#[test]
fn older_snapshot_marks_health_history_incomplete() {
    let decode = |sample: &str| Snapshot::decode(sample.as_bytes()).unwrap();
    let current = decode(SAMPLE_V4).restore(ClusterState::default(), 1).health_history;
    assert_eq!((current.periods.len(), current.incomplete_until), (1, None));
    let older = decode(SAMPLE_V3).restore(ClusterState::default(), 1).health_history;
    assert_eq!(older.incomplete_until, Some(decode(SAMPLE_V3).at));
}

#[test]
fn observed_playbooks_survive_a_snapshot() {
    let opened = include_str!("../../../../tests/fixtures/journal/v1/incident_opened.json");
    let decided = include_str!("../../../../tests/fixtures/journal/observe_decisions.json");
    let closed = r#"{"incident":"inc_01a1fd77-06ef-74b3-8f59-580b4a65150a","event":"incident_closed","outcome":"recovered_by_itself"}"#;
    let mut state = ClusterState::default();
    for (kind, records) in
        [("incident_opened", opened), ("decided", decided), ("incident_closed", closed)]
    {
        for body in records.lines() {
            state.apply(&Record::decode(kind, 1, body).unwrap(), Time(0)).unwrap();
        }
    }
    let bytes = Snapshot::capture(&state, Time(0)).encode().unwrap();
    let snapshot = Snapshot::decode(&bytes).unwrap();
    let expected = ["etcd-start-members", "etcd-rebuild-hosts"].map(PlaybookName::from);
    assert_eq!(snapshot.incidents[0].skipped_in_observe_mode, expected);
}

#[test]
fn invalid_or_newer_snapshot_is_rejected() {
    for text in ["", "{}", "[1]", r#"{"ver":1}"#, "\u{0}\u{0}"] {
        let refused = Snapshot::decode(text.as_bytes());
        assert!(matches!(refused, Err(SnapshotError::Body(_))), "{text:?}");
    }
    let later = SAMPLE_V1.replacen("\"ver\":1", "\"ver\":7", 1);
    for text in [later.as_str(), r#"{"ver":7,"all":"else"}"#] {
        let refused = Snapshot::decode(text.as_bytes());
        assert!(matches!(refused, Err(SnapshotError::Version(7))), "{text:?}");
    }
}

//! Every record kind has a fixture that reads and writes back unchanged.

use std::path::PathBuf;

use crate::harness::{EngineHarness, three_member_cluster};
use quorate_domain::{
    base::time::Time,
    inventory::Mode,
    journal::record::{DecodeError, Record, VERSION, kinds},
};
use quorate_store::{Append, Batch, Fence, NewEntry, Store, StreamName};

/// The kinds that version 3 added or changed. Their fixtures have one record on each line.
const VERSION_3_KINDS: [&str; 11] = [
    "step_started",
    "incident_closed",
    "run_started",
    "incident_linked",
    "incident_observed",
    "diagnostic_started",
    "diagnostic_ended",
    "disruption_changed",
    "power_mapping_checked",
    "boot_risk_changed",
    "members_discovered",
];

/// The kinds that version 4 added or changed.
const VERSION_4_KINDS: [&str; 5] =
    ["approval_asked", "run_started", "watch_set", "incident_snoozed", "incident_retried"];

/// The kinds that version 5 added or changed.
const VERSION_5_KINDS: [&str; 6] = [
    "doubt_changed",
    "loss_recorded",
    "decided",
    "unwind_started",
    "approval_asked",
    "run_started",
];

fn read_fixture(version: u16, kind: &str) -> Option<String> {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/journal");
    let text = std::fs::read_to_string(root.join(format!("v{version}/{kind}.json")));
    text.ok().map(|text| text.trim_end().to_owned())
}

fn read_record_fixture(kind: &str) -> String {
    read_fixture(1, kind).unwrap_or_else(|| panic!("there is no sample of {kind}"))
}

#[test]
fn every_record_kind_round_trips() {
    for kind in kinds() {
        let Some(body) = read_fixture(1, kind) else {
            let is_later = VERSION_3_KINDS.contains(&kind)
                || VERSION_4_KINDS.contains(&kind)
                || VERSION_5_KINDS.contains(&kind);
            assert!(is_later, "there is no sample of {kind}");
            continue;
        };
        let record = Record::decode(kind, 1, &body).unwrap();
        // The advice after a parked run's cause is derived when the run is shown.
        let without_advice =
            body.split_once(" Look at it").map(|(head, _)| format!(r#"{head}","armed":[]}}"#));
        assert_eq!(
            (record.kind(), record.encode().unwrap()),
            (kind, without_advice.unwrap_or(body))
        );
    }
}

/// Only the record kinds that changed in version 2 are listed. The others are the same as in version 1.
#[test]
fn version_2_reads_back_unchanged() {
    for (kind, body) in [
        ("run_started", include_str!("../../../../tests/fixtures/journal/v2/run_started.json")),
        ("loss_recorded", include_str!("../../../../tests/fixtures/journal/v2/loss_recorded.json")),
        (
            "approval_asked",
            include_str!("../../../../tests/fixtures/journal/v2/own_alert_approval_asked.json"),
        ),
        (
            "run_started",
            include_str!("../../../../tests/fixtures/journal/v2/own_alert_run_started.json"),
        ),
    ] {
        assert_eq!(Record::decode(kind, 2, body).unwrap().encode().unwrap(), body.trim_end());
    }
}

#[test]
fn versions_3_to_5_read_back_unchanged() {
    let later = VERSION_4_KINDS
        .map(|kind| (4, kind))
        .into_iter()
        .chain(VERSION_5_KINDS.map(|kind| (5, kind)));
    for (version, kind) in VERSION_3_KINDS.map(|kind| (3, kind)).into_iter().chain(later) {
        for body in read_fixture(version, kind).unwrap().lines() {
            assert_eq!(Record::decode(kind, version, body).unwrap().encode().unwrap(), body);
        }
    }
}

#[test]
fn unknown_record_error_names_its_kind() {
    let body = read_record_fixture("verified");
    for (kind, ver) in [("teleported", VERSION), ("verified", VERSION + 1)] {
        let refused = Record::decode(kind, ver, &body).unwrap_err();
        assert!(matches!(refused, DecodeError::Unknown { .. }));
        let text = refused.to_string();
        assert!(text.contains(kind) && text.contains(&format!("version {ver}")), "{text}");
    }
    let broken = Record::decode("run_parked", VERSION, "{}").unwrap_err();
    assert!(matches!(broken, DecodeError::Body { .. }));
}

#[tokio::test(start_paused = true)]
async fn live_records_round_trip() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until_finished_or_parked(900).await;
    let entries = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    assert!(entries.len() > 60);
    for entry in entries {
        let record = Record::decode(&entry.kind, entry.ver, &entry.body).unwrap();
        assert_eq!((record.kind(), record.encode().unwrap()), (entry.kind.as_str(), entry.body));
    }
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "cannot be read at")]
async fn unknown_record_prevents_startup() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    let entry = NewEntry::unchecked("teleported", 1, Time(0), "{}");
    let stream = StreamName::Cluster("c1".into());
    let n = bed.store.streams().await.unwrap().first().map_or(0, |head| head.n);
    let append = Append { stream, expected_n: n, fence: Fence(9), entries: vec![entry] };
    bed.store.commit(Batch { appends: vec![append], ..Batch::default() }).await.unwrap();
    bed.crash_and_restart().await;
}

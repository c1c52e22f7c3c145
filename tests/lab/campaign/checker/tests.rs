//! Shows that the checker accepts correct histories, and catches each kind of violation.

use serde_json::{Value, json};

use super::{AcknowledgedWrite, History, Property, RecordedLoss, ServingMember, Wipe};

const OLD: u64 = 0xb;
const NEW: u64 = 0xa;

/// Adds a write that is sent at `second`, and acknowledged 10 ms later.
fn add_write(history: &mut History, member: u8, cluster: u64, revision: i64, second: i64) {
    let (key, sent) = (format!("at {second}"), second * 1000);
    history.writes.push(AcknowledgedWrite {
        key,
        member,
        cluster,
        revision,
        sent,
        acked: sent + 10,
    });
}

fn add_wipes(history: &mut History, members: &[u8], second: i64) {
    history.wipes.extend(members.iter().map(|&member| Wipe { member, at: second * 1000 }));
}

/// Makes all members serve in `cluster`, with every write except those sent at the seconds in `lost`.
fn end_healthy(history: &mut History, cluster: u64, lost: &[i64]) {
    let kept = history.writes.iter().filter(|write| !lost.contains(&(write.sent / 1000)));
    let state = ServingMember { cluster, keys: kept.map(|write| write.key.clone()).collect() };
    history.serving = (1..=history.size).map(|member| (member, state.clone())).collect();
    history.listed_members = history.serving.len();
}

/// A healthy cluster in which member `n` wrote revision `n` at second `n`.
fn without_faults(size: u8) -> History {
    let mut history = History { size, ..History::default() };
    for member in 1..=size {
        add_write(&mut history, member, OLD, member.into(), member.into());
    }
    end_healthy(&mut history, OLD, &[]);
    history
}

/// A record that covers exactly revisions 2 and 3.
fn loss_json() -> Value {
    json!({
        "state": "possible", "at": "1970-01-01T00:00:15Z", "retained_revision": 1, "upper": 2,
        "from": "1970-01-01T00:00:01.5Z", "until": "1970-01-01T00:00:10Z",
    })
}

/// Members 2 and 3 are wiped at second 10, with their writes. The cluster is rebuilt from member 1.
fn rebuilt_with(loss: &Value) -> History {
    let mut history = without_faults(3);
    add_wipes(&mut history, &[2, 3], 10);
    history.losses.push(RecordedLoss::from_json(loss));
    for member in 1..=3 {
        add_write(&mut history, member, NEW, 1000 + i64::from(member), 20 + i64::from(member));
    }
    end_healthy(&mut history, NEW, &[2, 3]);
    history
}

#[track_caller]
fn assert_violates(history: &History, expected: &[Property]) {
    let violations = history.violations();
    let found: Vec<Property> = violations.iter().map(|violation| violation.property).collect();
    assert_eq!(found, expected, "{violations:#?}");
}

#[test]
fn correct_histories_pass() {
    assert_violates(&without_faults(5), &[]);
    assert_violates(&rebuilt_with(&loss_json()), &[]);
}

#[test]
fn write_to_replaced_cluster_is_caught() {
    let mut history = rebuilt_with(&loss_json());
    add_write(&mut history, 2, OLD, 4, 30);
    end_healthy(&mut history, NEW, &[2, 3]);
    assert_violates(&history, &[Property::SingleCluster]);
}

#[test]
fn late_acknowledgement_is_no_overlap() {
    let mut history = rebuilt_with(&loss_json());
    history.writes[2].acked = 30_000;
    assert_violates(&history, &[]);
}

#[test]
fn fork_under_one_id_is_caught() {
    let mut history = without_faults(3);
    add_write(&mut history, 1, OLD, 3, 4);
    end_healthy(&mut history, OLD, &[]);
    assert_violates(&history, &[Property::SingleCluster]);
}

#[test]
fn loss_without_record_is_caught() {
    let mut history = rebuilt_with(&loss_json());
    history.losses.clear();
    assert_violates(&history, &[Property::LossRecorded]);
}

#[test]
fn loss_outside_any_bound_is_caught() {
    for (field, value) in [
        ("retained_revision", json!(2)),
        ("upper", json!(1)),
        ("from", json!("1970-01-01T00:00:02.5Z")),
        ("until", json!("1970-01-01T00:00:02.5Z")),
        ("state", json!("none")),
    ] {
        let mut loss = loss_json();
        loss[field] = value;
        assert_violates(&rebuilt_with(&loss), &[Property::LossRecorded]);
    }
}

#[test]
fn unbounded_record_covers_only_earlier_writes() {
    let loss = json!({"state": "possible", "at": "1970-01-01T00:00:15Z", "retained_revision": 1});
    let mut history = rebuilt_with(&loss);
    assert_violates(&history, &[]);
    add_wipes(&mut history, &[2, 3], 30);
    end_healthy(&mut history, NEW, &[2, 3, 23]);
    assert_violates(&history, &[Property::LossRecorded]);
}

#[test]
fn key_missing_on_one_member_is_caught() {
    let mut history = without_faults(3);
    history.serving.get_mut(&3).unwrap().keys.pop_first();
    assert_violates(&history, &[Property::LossRecorded, Property::MajorityLosesNothing]);
}

#[test]
fn recorded_loss_despite_majority_is_caught() {
    let mut history = without_faults(5);
    add_wipes(&mut history, &[2, 3], 10);
    history.losses.push(RecordedLoss::from_json(&loss_json()));
    end_healthy(&mut history, NEW, &[2, 3]);
    assert_violates(&history, &[Property::MajorityLosesNothing]);
    add_wipes(&mut history, &[4], 11);
    assert_violates(&history, &[]);
}

#[test]
fn replaced_member_counts_towards_majority() {
    let mut history = without_faults(3);
    add_wipes(&mut history, &[2], 5);
    add_wipes(&mut history, &[3], 10);
    history.losses.push(RecordedLoss::from_json(&loss_json()));
    end_healthy(&mut history, NEW, &[3]);
    assert_violates(&history, &[]);
    add_write(&mut history, 2, OLD, 4, 7);
    end_healthy(&mut history, NEW, &[3]);
    assert_violates(&history, &[Property::MajorityLosesNothing]);
}

#[test]
fn rebuild_excuses_no_later_loss() {
    let mut history = rebuilt_with(&loss_json());
    let later =
        json!({"state": "possible", "at": "1970-01-01T00:00:40Z", "retained_revision": 1002});
    history.losses.push(RecordedLoss::from_json(&later));
    end_healthy(&mut history, NEW, &[2, 3, 23]);
    assert_violates(&history, &[Property::MajorityLosesNothing]);
}

#[test]
fn unhealthy_end_is_caught_despite_page() {
    let defects: [fn(&mut History); 4] = [
        |history| history.serving.retain(|member, _| *member != 3),
        |history| history.serving.get_mut(&3).unwrap().cluster = OLD,
        |history| history.listed_members = 4,
        |history| history.open_runs = 1,
    ];
    for spoil in defects {
        let mut history = rebuilt_with(&loss_json());
        history.open_pages.insert("park".to_owned());
        spoil(&mut history);
        assert_violates(&history, &[Property::EndsHealthy]);
    }
}

#[test]
fn outage_without_page_is_caught() {
    let mut history = without_faults(3);
    add_wipes(&mut history, &[1, 2, 3], 10);
    history.serving.clear();
    history.open_pages.insert("loss".to_owned());
    assert_violates(&history, &[Property::OutagePaged]);
    history.open_pages.insert("escalate".to_owned());
    assert_violates(&history, &[]);
}

#[test]
fn member_of_replaced_cluster_is_no_survivor() {
    let mut history = without_faults(5);
    add_wipes(&mut history, &[3, 4, 5], 10);
    add_write(&mut history, 1, NEW, 1001, 20);
    assert!(history.has_survivor());
    add_wipes(&mut history, &[1], 30);
    assert!(!history.has_survivor());
}

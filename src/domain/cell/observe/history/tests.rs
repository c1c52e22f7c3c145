//! Tests how a doubt about the history arises and ends, and which backups it protects.

use std::time::Duration;

use crate::{
    base::{attribution::Attribution, id::EtcdId, time::Time},
    cell::{
        Cell,
        commands::types::OperatorCommand,
        input::Input,
        tests::{apply_probe, new_cell},
    },
    etcd::{
        health::corruption::StoreHash,
        probe::{
            checkpoint::{HistoryCheckpoint, HistoryHashes},
            doubt::DoubtSign,
            evidence::QuorumRead,
        },
        verdict::{Quorum, fixtures::*},
    },
    journal::{
        cluster::ClusterState,
        record::{LossAcknowledgedRecord, Record},
        snapshot::Snapshot,
    },
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const DAY: Duration = Duration::from_hours(24);

fn at(seconds: u64) -> Time {
    NOW.after(Duration::from_secs(seconds))
}

/// A probe of three voters that `m1` leads. `marks` names their WAL directories, if their hosts are probed.
fn serving(revision: i64, marks: Option<[&str; 3]>) -> VerdictCase {
    let case = ALL_MEMBERS.iter().enumerate().fold(empty_case(), |case, (index, name)| {
        let member = running_member(revision).with_leader("m1");
        let member = match marks {
            Some(marks) => member.with_wal_mark(marks[index]),
            None => member.without_host_readings(),
        };
        case.with_member(name, member)
    });
    case.with_quorum_read(quorum_read_of(&ALL_MEMBERS, revision))
}

fn with_read(mut case: VerdictCase, change: impl FnOnce(&mut QuorumRead)) -> VerdictCase {
    change(case.evidence.quorum_read.as_mut().unwrap());
    case
}

/// Adds hashes to a probe. `hash` is the one at revision 100.
fn with_hashes(mut case: VerdictCase, hash: i64) -> VerdictCase {
    let earlier = StoreHash { revision: 100, compact_revision: -1, hash };
    let revision = case.evidence.quorum_read.as_ref().unwrap().revision;
    let (hash, version) = (StoreHash { revision, ..earlier }, "3.5.16".into());
    let latest = HistoryCheckpoint { at: NOW, hash, version };
    case.evidence.hashes = Some(Box::new(HistoryHashes { earlier: Some(earlier), latest }));
    case
}

fn probe(cell: &Cell, case: VerdictCase, seconds: u64) -> Cell {
    apply_probe(cell, &with_read(case, |read| read.began = at(seconds)), at(seconds)).0
}

/// The cell after these probes, ten seconds apart.
fn after(cases: impl IntoIterator<Item = VerdictCase>) -> Cell {
    let timed = cases.into_iter().zip((0..).step_by(10));
    timed.fold(new_cell(|_| {}), |cell, (case, seconds)| probe(&cell, case, seconds))
}

fn is_trusted(cell: &Cell) -> bool {
    cell.last_observation().unwrap().judgement.voters_current
}

fn signs(cell: &Cell) -> Vec<DoubtSign> {
    cell.state.doubts.open.iter().map(|doubt| doubt.sign).collect()
}

const OLD: Option<[&str; 3]> = Some(["a", "b", "c"]);
const NEW: Option<[&str; 3]> = Some(["x", "y", "c"]);

/// Covers requirement E19 (tests/README.md).
#[test]
fn doubt_outlasts_its_sign() {
    let known = || with_hashes(serving(100, None), 1);
    let lower_term = with_read(serving(120, None), |read| read.term = 1);
    let lower_term = ALL_MEMBERS.iter().fold(lower_term, |case, name| {
        let member = running_member(120).with_leader("m1").with_term(1);
        case.with_member(name, member.without_host_readings())
    });
    for (before, changed, sign) in [
        (known(), serving(20, None), DoubtSign::LowerRevision),
        (known(), lower_term, DoubtSign::LowerTerm),
        (known(), with_hashes(serving(120, None), 2), DoubtSign::OtherHash),
        (with_read(known(), |read| read.index = 900), serving(120, None), DoubtSign::OtherLog),
        (serving(100, OLD), serving(100, Some(["x", "y", "z"])), DoubtSign::NewWals),
    ] {
        let cell = after([before, changed, serving(100, None), serving(150, None)]);
        assert_eq!((signs(&cell), is_trusted(&cell)), (vec![sign], false));
        assert_eq!(cell.state.backup_pins(at(30).after(DAY * 400)), [at(0), at(10)], "{sign:?}");
        assert_eq!(cell.probes.last_known.as_ref().unwrap().quorum_read.revision, 100);
        assert!(cell.state.losses.is_empty() && cell.describe_new_history().is_some());
    }
}

#[test]
fn members_replaced_in_turn_raise_no_doubt() {
    let moved = [OLD, Some(["x", "b", "c"]), NEW, Some(["x", "y", "z"])];
    let cell = after(moved.map(|marks| with_hashes(serving(100, marks), 1)));
    assert_eq!((signs(&cell), is_trusted(&cell)), (vec![], true));
}

#[test]
fn only_the_former_directories_end_a_doubt() {
    let emptied = || [serving(100, OLD), serving(20, NEW)];
    let cell = after(emptied().into_iter().chain([serving(100, OLD)]));
    assert_eq!((cell.state.backup_pins(at(30)), is_trusted(&cell)), (vec![], true));
    let reduced = serving(100, NEW).with_quorum_read(quorum_read_of(&ALL_MEMBERS[..2], 100));
    assert!(!is_trusted(&after(emptied().into_iter().chain([reduced]))));
    let rolled_back = after(emptied().into_iter().chain([serving(50, OLD), serving(100, OLD)]));
    assert_eq!((signs(&rolled_back).len(), is_trusted(&rolled_back)), (2, false));
}

#[test]
fn another_cluster_in_between_hides_no_doubt() {
    let other = with_read(serving(5, None), |read| read.cluster_id = EtcdId(7));
    let cell = after([serving(100, None), other.clone(), serving(100, None)]);
    assert_eq!((signs(&cell), is_trusted(&cell)), (vec![], true));
    let cell = after([serving(100, None), other, serving(20, None), serving(150, None)]);
    assert!(!is_trusted(&cell));
}

#[test]
fn restore_with_old_ids_is_no_lost_quorum() {
    let restored = Some(["x", "y", "z"]);
    let cell = after([serving(9000, OLD), serving(8000, restored)]);
    assert_eq!(cell.last_observation().unwrap().judgement.quorum, Quorum::Unknown);
    assert!(cell.state.losses.is_empty());
}

#[test]
fn accepted_history_pins_its_backup_until_30_days_after_the_acknowledgement() {
    let cell = after([serving(100, None), serving(20, None), serving(150, None)]);
    let bytes = Snapshot::capture(&cell.state, at(20)).encode().unwrap();
    let restored = Snapshot::decode(&bytes).unwrap().restore(ClusterState::default(), 1);
    assert_eq!(restored.doubts, cell.state.doubts);

    let attribution = Attribution { by: "ann".into(), reason: "restored".into() };
    let (cluster, are_others_off) = (cell.name().clone(), false);
    let accept = OperatorCommand::AcceptHistory {
        cluster,
        attribution: attribution.clone(),
        are_others_off,
    };
    let mut cell = probe(
        &cell.step(&[Input::OperatorCommand(7, accept)], at(25)).next,
        serving(160, None),
        30,
    );
    assert_eq!((signs(&cell), is_trusted(&cell), cell.state.losses.size()), (vec![], true, 1));
    let loss = cell.state.oldest_unacknowledged_loss().unwrap().clone();
    assert_eq!((loss.loss.lower, loss.is_from_rebuild()), (80, false));

    let later = at(30).after(DAY * 100);
    assert_eq!(cell.state.backup_pins(later), [at(0), at(10)]);
    let acknowledged =
        Record::LossAcknowledged(LossAcknowledgedRecord { loss: loss.id, attribution });
    cell.state.apply(&acknowledged, later).unwrap();
    let pins = [29, 30].map(|days| cell.state.backup_pins(later.after(DAY * days)).len());
    assert_eq!(pins, [2, 0]);
}

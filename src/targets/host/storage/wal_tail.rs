//! Reads the index and term of the last WAL entry.
//!
//! Raft has at most one leader per term, and each new leader first appends an entry of its own term. An unchanged index
//! and term therefore prove that nothing was written, and two logs with the same last entry are equal up to it. A
//! member that starts and finds no leader adds no entry, although it may write to the WAL file.

use std::{
    fs::File,
    io::{self, BufReader, ErrorKind, Read as _},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use prost::{Message, bytes::Bytes};

use super::{
    files::{io_failure, sorted_dir_entries},
    walpb,
};
use quorate_domain::{base::id::EtcdId, rules::action::Failure};

/// The index and term at the end of a WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalPosition {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// A WAL record that bears on where the log ends. Checksum and metadata records are omitted.
enum WalTailRecord {
    Entry(WalPosition),
    /// An entry by which `--force-new-cluster` has removed this member.
    ThrownOut(WalPosition, EtcdId),
    /// The commit index.
    Commit(u64),
    Snapshot(WalPosition),
}

/// The information collected from the WAL files, which are read newest first.
#[derive(Default)]
struct WalTailSummary {
    entry: Option<WalPosition>,
    commit: u64,
    snapshots: Vec<WalPosition>,
    /// The members that `--force-new-cluster` removed.
    thrown_out: Vec<EtcdId>,
}

/// The last entry of the WAL in a directory; `None` if it has none.
///
/// A member that lags far behind receives a snapshot instead of entries, and its log then ends at that snapshot. As in
/// etcd, a snapshot counts only once it is marked as committed.
pub fn last_position(dir: &Path, stop: &AtomicBool) -> Result<Option<WalPosition>, Failure> {
    let found = scan_tail(dir, stop)?;
    let sent = found.snapshots.into_iter().filter(|one| (1..=found.commit).contains(&one.index));
    Ok(sent.chain(found.entry).max_by_key(|one| (one.term, one.index)))
}

/// The commit index recorded in the WAL in a directory.
pub(super) fn commit_index(dir: &Path, stop: &AtomicBool) -> Result<u64, Failure> {
    Ok(scan_tail(dir, stop)?.commit)
}

/// The members that `--force-new-cluster` removed, searching back to the newest WAL file that has entries.
pub(super) fn force_removed_members(dir: &Path, stop: &AtomicBool) -> Result<Vec<EtcdId>, Failure> {
    Ok(scan_tail(dir, stop)?.thrown_out)
}

fn scan_tail(dir: &Path, stop: &AtomicBool) -> Result<WalTailSummary, Failure> {
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let mut logs: Vec<PathBuf> = sorted_dir_entries(dir)?.into_iter().filter(is_log).collect();
    logs.sort(); // the names are fixed-width hex sequence numbers
    let mut found = WalTailSummary::default();
    for path in logs.iter().rev() {
        scan_wal_file(path, &mut found, stop)
            .map_err(|error| io_failure("reading", path, &error))?;
        if found.entry.is_some() {
            break; // only a new file without entries requires an older one
        }
    }
    Ok(found)
}

/// Reads one WAL file into `found`.
fn scan_wal_file(path: &Path, found: &mut WalTailSummary, stop: &AtomicBool) -> io::Result<()> {
    read_records(path, stop, |record| match parse(record) {
        Some(WalTailRecord::Entry(last)) => found.entry = Some(last),
        Some(WalTailRecord::ThrownOut(last, id)) => {
            found.entry = Some(last);
            found.thrown_out.push(id);
        }
        Some(WalTailRecord::Commit(index)) => found.commit = found.commit.max(index),
        Some(WalTailRecord::Snapshot(last)) => found.snapshots.push(last),
        None => {}
    })
}

/// Passes each record of a WAL file to `visit`. The log ends where the preallocated zeros begin.
pub(super) fn read_records(
    path: &Path,
    stop: &AtomicBool,
    mut visit: impl FnMut(Bytes),
) -> io::Result<()> {
    let file = File::open(path)?;
    let mut left = file.metadata()?.len();
    let mut log = BufReader::with_capacity(1 << 16, file);
    while !stop.load(Ordering::Relaxed) {
        let mut length = [0; 8];
        match log.read_exact(&mut length) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(error),
        }
        left = left.saturating_sub(8);
        let (record, padding) = walpb::decode_frame_header(length);
        if record == 0 || record + padding > left {
            break; // the end, or a record that is only half written
        }
        let mut bytes = vec![0; usize::try_from(record).map_err(io::Error::other)?];
        log.read_exact(&mut bytes)?;
        visit(bytes.into());
        log.seek_relative(padding.cast_signed())?;
        left -= record + padding;
    }
    Ok(())
}

fn parse(bytes: Bytes) -> Option<WalTailRecord> {
    let walpb::WalRecord { kind, data } = Message::decode(bytes).ok()?;
    match kind {
        walpb::ENTRY_RECORD => {
            let entry = walpb::RaftEntry::decode(data).ok()?;
            let last = WalPosition { index: entry.index, term: entry.term };
            Some(
                force_removed_member(entry)
                    .map_or(WalTailRecord::Entry(last), |id| WalTailRecord::ThrownOut(last, id)),
            )
        }
        walpb::HARD_STATE_RECORD => {
            Some(WalTailRecord::Commit(walpb::HardState::decode(data).ok()?.commit))
        }
        walpb::SNAPSHOT_RECORD => {
            let walpb::WalSnapshot { index, term } = Message::decode(data).ok()?;
            Some(WalTailRecord::Snapshot(WalPosition { index, term }))
        }
        _ => None,
    }
}

/// The member that a WAL entry removes, if `--force-new-cluster` wrote the entry. Such an entry has no client request
/// ID.
fn force_removed_member(entry: walpb::RaftEntry) -> Option<EtcdId> {
    let data = (entry.kind == walpb::CONF_CHANGE).then_some(entry.data)?;
    let change = walpb::ConfChange::decode(data).ok()?;
    (change.request == 0 && change.kind == walpb::REMOVE_NODE).then_some(EtcdId(change.member))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Encodes a WAL record: an entry with this term and index, or a vote for `None`.
    fn encode_record(last: Option<(u8, u8)>, data: usize) -> Vec<u8> {
        let record = match last {
            Some((term, index)) => {
                let mut entry = vec![8, 0, 16, term, 24, index, 34];
                entry.extend([
                    u8::try_from(data & 0x7f).unwrap() | 0x80,
                    u8::try_from(data >> 7).unwrap(),
                ]);
                entry.extend(vec![7; data]);
                let length = entry.len();
                let mut record = vec![8, 2, 16, 0xff, 1, 26];
                record.extend([
                    u8::try_from(length & 0x7f).unwrap() | 0x80,
                    u8::try_from(length >> 7).unwrap(),
                ]);
                record.extend(entry);
                record
            }
            None => vec![8, 3, 16, 9, 26, 6, 8, 9, 16, 0, 24, 9],
        };
        add_frame_header(record)
    }

    fn add_frame_header(mut record: Vec<u8>) -> Vec<u8> {
        let padding = (8 - record.len() % 8) % 8;
        let mut length = u64::try_from(record.len()).unwrap();
        if padding > 0 {
            length |= (0x80 | u64::try_from(padding).unwrap()) << 56;
        }
        record.extend(vec![0; padding]);
        [length.to_le_bytes().to_vec(), record].concat()
    }

    #[test]
    fn last_entry_ignores_other_records() {
        let dir = tempfile::tempdir().unwrap();
        let last = || last_position(dir.path(), &AtomicBool::new(false)).unwrap();
        let write = |name: &str, parts: &[Vec<u8>]| {
            fs::write(dir.path().join(name), parts.concat()).unwrap();
        };
        assert_eq!(last(), None);
        let entries = [
            encode_record(Some((2, 5)), 0),
            encode_record(None, 0),
            encode_record(Some((2, 6)), 300),
        ];
        write("0-0.wal", &[entries.concat(), vec![0; 64]]);
        let at = |index, term| Some(WalPosition { index, term });
        assert_eq!(last(), at(6, 2));
        write("1-7.wal", &[encode_record(None, 0), vec![0; 64]]);
        write("0.tmp", &[encode_record(Some((9, 9)), 0)]);
        assert_eq!(last(), at(6, 2), "a vote is no entry, and a new file has none");
        let half = encode_record(Some((3, 8)), 300);
        write("1-7.wal", &[encode_record(Some((3, 7)), 1), half[..100].to_vec()]);
        assert_eq!(last(), at(7, 3), "half a record is none");
    }

    /// Covers requirement E7 (tests/README.md).
    #[test]
    fn wal_ends_at_committed_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = |term, index| add_frame_header(vec![8, 5, 16, 9, 26, 4, 8, index, 16, term]);
        let commit = |index| add_frame_header(vec![8, 3, 16, 9, 26, 6, 8, 3, 16, 0, 24, index]);
        let mut log = Vec::new();
        for (more, expected) in [
            (snapshot(0, 0), None),
            ([encode_record(Some((2, 6)), 0), commit(5), snapshot(2, 5)].concat(), Some((2, 6))),
            (snapshot(3, 90), Some((2, 6))),
            (commit(90), Some((3, 90))),
            (encode_record(Some((3, 91)), 0), Some((3, 91))),
        ] {
            log.extend(more);
            fs::write(dir.path().join("0-0.wal"), &log).unwrap();
            let last = last_position(dir.path(), &AtomicBool::new(false)).unwrap();
            assert_eq!(last.map(|last| (last.term, last.index)), expected);
        }
    }

    /// Covers requirements E4, E5 (tests/README.md).
    #[test]
    fn forced_removal_differs_from_requested() {
        let (dir, stop) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
        let change = |request, kind, member| {
            add_frame_header(vec![
                8, 2, 16, 9, 26, 14, 8, 1, 16, 2, 24, member, 34, 6, 8, request, 16, kind, 24,
                member,
            ])
        };
        let log = [change(0, 0, 5), change(9, 1, 6), change(0, 1, 7)];
        fs::write(dir.path().join("0-0.wal"), log.concat()).unwrap();
        assert_eq!(force_removed_members(dir.path(), &stop).unwrap(), [EtcdId(7)]);
        assert_eq!(
            last_position(dir.path(), &stop).unwrap(),
            Some(WalPosition { index: 7, term: 2 })
        );
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn entry_without_type_field_parses() {
        let record = [8, 2, 16, 0xdb, 0xf5, 0xf3, 0x8d, 15, 26, 4, 16, 2, 24, 4];
        assert!(matches!(
            parse(record.to_vec().into()),
            Some(WalTailRecord::Entry(WalPosition { index: 4, term: 2 }))
        ));
    }
}

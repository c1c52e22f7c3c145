//! Reads the input as a file of etcd's WAL.
#![no_main]

use std::{fs, sync::atomic::AtomicBool};

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::write_seeds;
use quorate_targets::{last_wal_position, wal_member_id};

/// One protobuf record of each kind that quorate reads: checksum, metadata, entry, forced removal, snapshot and commit.
const RECORDS: [&[u8]; 6] = [
    &[8, 4, 16, 0],
    &[8, 1, 16, 9, 26, 4, 8, 7, 16, 8],
    &[8, 2, 16, 9, 26, 4, 16, 2, 24, 4],
    &[8, 2, 16, 9, 26, 14, 8, 1, 16, 2, 24, 5, 34, 6, 8, 0, 16, 1, 24, 7],
    &[8, 5, 16, 9, 26, 4, 8, 90, 16, 3],
    &[8, 3, 16, 9, 26, 6, 8, 3, 16, 0, 24, 90],
];

fn frame(record: &[u8]) -> Vec<u8> {
    let padding = record.len().next_multiple_of(8) - record.len();
    let header = record.len() as u64 | ((0x80 | padding as u64) << 56);
    let mut bytes = header.to_le_bytes().to_vec();
    bytes.extend_from_slice(record);
    bytes.resize(bytes.len() + padding, 0);
    bytes
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = RECORDS.map(frame).to_vec();
    seeds.push(seeds.concat());
    seeds
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("0-0.wal"), data).unwrap();
    wal_member_id(folder.path());
    // A damaged record is skipped or ends the log. It is not an I/O error.
    last_wal_position(folder.path(), &AtomicBool::new(false)).unwrap();
});

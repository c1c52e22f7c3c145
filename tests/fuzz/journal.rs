//! Decodes the input as a journal snapshot, and as a record: its kind, a space and its body.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_domain::journal::{
    record::{Record, VERSION, kinds},
    snapshot::Snapshot,
};
use quorate_fuzz::{read_files, write_seeds};

fn seeds() -> Vec<String> {
    let files = read_files("tests/fixtures/journal", "json");
    let records = files.iter().flat_map(|text| text.lines()).filter_map(|body| {
        let kind = kinds().find(|kind| Record::decode(kind, VERSION, body).is_ok())?;
        Some(format!("{kind} {body}"))
    });
    let snapshots = files.iter().filter(|text| Snapshot::decode(text.as_bytes()).is_ok());
    records.chain(snapshots.cloned()).collect()
}

// Encoding may fail, because it refuses a value that would not read back unchanged.
fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    if let Ok(snapshot) = Snapshot::decode(data) {
        drop(snapshot.encode());
    }
    let text = String::from_utf8_lossy(data);
    let record = text.split_once(' ').map(|(kind, body)| Record::decode(kind, VERSION, body));
    if let Some(Ok(record)) = record {
        drop(record.encode());
    }
});

//! Fingerprints a member's WAL, to detect later writes.
//!
//! A member writes to its WAL before it acknowledges anything, so an unchanged WAL proves that it accepted no writes.
//! The content is compared, because etcd does not sync modification times and a power cut can leave an old time on new
//! entries.

use std::{fs::File, io::Read as _, path::Path, sync::atomic::AtomicBool};

use prost::Message as _;
use sha2::{Digest, Sha256};

use super::{
    copy::sha256_file,
    files::{exists, io_failure, sorted_dir_entries},
    paths::MemberRunPaths,
    walpb::{self, Metadata, WalRecord},
};
use quorate_domain::{base::id::EtcdId, rules::action::Failure};

/// The fingerprint of the member's current WAL.
pub(crate) fn fingerprint(
    places: &MemberRunPaths,
    stop: &AtomicBool,
) -> Result<Option<String>, Failure> {
    fingerprint_of_dir(&places.wal(), stop)
}

/// The fingerprint of the WAL in `dir`; `None` if there is no WAL. It hashes all file names and lengths, and the
/// content of the newest file, which is the only one that gets new entries.
pub(crate) fn fingerprint_of_dir(dir: &Path, stop: &AtomicBool) -> Result<Option<String>, Failure> {
    if !exists(dir)? {
        return Ok(None);
    }
    let mut mark = Sha256::new();
    let mut newest = None;
    for path in sorted_dir_entries(dir)? {
        let length = std::fs::symlink_metadata(&path)
            .map_err(|error| io_failure("stat of", &path, &error))?
            .len();
        mark.update(format!("{} {length}\n", file_name_lossy(&path)));
        if path.extension().is_some_and(|extension| extension == "wal") {
            newest = Some(path);
        }
    }
    let Some(newest) = newest else { return Ok(None) };
    mark.update(sha256_file(&newest, stop)?.0);
    Ok(Some(hex::encode(mark.finalize())))
}

/// The ID of the member that wrote a WAL; `None` if it is unreadable.
pub fn member_id(dir: &Path) -> Option<EtcdId> {
    metadata(dir)?.member.map(EtcdId)
}

/// The ID of the cluster that a WAL belongs to; `None` if it is unreadable.
pub(crate) fn cluster_id(dir: &Path) -> Option<EtcdId> {
    metadata(dir)?.cluster.map(EtcdId)
}

/// The IDs that etcd writes at the start of each WAL file.
fn metadata(dir: &Path) -> Option<Metadata> {
    let logs = sorted_dir_entries(dir).ok()?;
    let first = logs.iter().find(|path| path.extension().is_some_and(|ext| ext == "wal"))?;
    let mut head = [0; HEADER_READ_BYTES];
    let read = File::open(first).and_then(|mut file| file.read(&mut head)).ok()?;
    parse_metadata(&head[..read])
}

/// How many bytes are read from the start of a WAL file. Its first two records take about 40 bytes.
const HEADER_READ_BYTES: usize = 512;

fn parse_metadata(mut head: &[u8]) -> Option<Metadata> {
    loop {
        let (header, rest) = head.split_first_chunk::<8>()?;
        let (length, padding) = walpb::decode_frame_header(*header);
        let bytes = rest.get(..usize::try_from(length).ok()?).filter(|bytes| !bytes.is_empty())?;
        let record = WalRecord::decode(bytes).ok()?;
        if record.kind == walpb::METADATA_RECORD {
            return Metadata::decode(record.data).ok();
        }
        head = rest.get(usize::try_from(length + padding).ok()?..)?;
    }
}

fn file_name_lossy(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::{missing_tools, mk_cluster};
    use quorate_domain::base::id::RunId;

    /// The fixture is the start of an etcd 3.5.16 WAL: a checksum record, then the member and cluster IDs.
    #[test]
    fn wal_names_member_and_cluster() {
        let log = [
            [4, 0, 0, 0, 0, 0, 0, 0x84, 8, 4, 16, 0, 0, 0, 0, 0],
            [31, 0, 0, 0, 0, 0, 0, 0x81, 8, 1, 16, 0xc3, 0xf3, 0x83, 0xed, 13],
            [26, 21, 8, 0xeb, 0xe5, 0xf2, 0xb8, 0xe7, 0x8b, 0xce, 0xaa, 38, 16, 0xe2, 0xfe, 0xb3],
            [0xb5, 0xc5, 0xf9, 0x8b, 0x86, 0x97, 1, 0, 14, 0, 0, 0, 0, 0, 0, 0x82],
        ]
        .concat();
        assert_eq!(
            parse_metadata(&log).unwrap().member.map(EtcdId),
            EtcdId::parse("2655385e771cb2eb")
        );
        assert_eq!(
            parse_metadata(&log).unwrap().cluster.map(EtcdId),
            EtcdId::parse("970c2fcc56acff62")
        );
        for end in 0..55 {
            assert!(parse_metadata(&log[..end]).is_none(), "{end} bytes");
        }
        assert!(parse_metadata(&[0; HEADER_READ_BYTES]).is_none());
    }

    #[test]
    fn fingerprint_changes_only_on_writes() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let places =
            MemberRunPaths::new(&cluster, &cluster.etcd.members[0], RunId(uuid::Uuid::nil()));
        let mark = || fingerprint(&places, &AtomicBool::new(false)).unwrap();
        assert_eq!(mark(), None);
        let wal = places.wal();
        fs::create_dir_all(&wal).unwrap();
        assert_eq!(mark(), None, "a directory without a log");
        fs::write(wal.join("0-0.wal"), [0; 64]).unwrap();
        let first = mark();
        assert!(first.is_some());
        fs::write(wal.join("../db"), "x").unwrap();
        let file = File::options().write(true).open(wal.join("0-0.wal")).unwrap();
        file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(mark(), first, "times tell nothing");
        std::os::unix::fs::FileExt::write_all_at(&file, &[1], 40).unwrap();
        let written = mark();
        assert_ne!(written, first, "an entry inside the room that was there");
        fs::write(wal.join("1.tmp"), [0; 64]).unwrap();
        assert_ne!(mark(), written, "room for later, made by a start");
    }
}

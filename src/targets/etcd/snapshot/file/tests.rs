//! Tests of reading snapshot files.

use std::io::Cursor;

use flate2::{
    Compression,
    write::{GzEncoder, ZlibEncoder},
};

use super::*;

const SNAPSHOT: &[u8] = include_bytes!("../../../../../tests/fixtures/etcd-snapshot.db");

fn unpack_within(file: &[u8], bytes_max: u64) -> Result<Vec<u8>, String> {
    let (no_key, mut snapshot) = (Err(DecodeError::Locked("no key".into())), Vec::new());
    unpack(Cursor::new(file), no_key, &mut snapshot, bytes_max).map(|_| snapshot)
}

fn encodings(plain: &[u8]) -> [(&'static str, Vec<u8>); 6] {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(plain).unwrap();
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::default());
    zlib.write_all(plain).unwrap();
    let mut zip = zip::ZipWriter::new_stream(Vec::new());
    zip.start_file("etcd-snapshot", zip::write::SimpleFileOptions::default()).unwrap();
    zip.write_all(plain).unwrap();
    [
        ("plain", plain.to_vec()),
        ("gzip", gzip.finish().unwrap()),
        ("zlib", zlib.finish().unwrap()),
        ("zip", zip.finish().unwrap().into_inner()),
        ("lzw", weezl::encode::Encoder::new(weezl::BitOrder::Lsb, 8).encode(plain).unwrap()),
        ("zstd", zstd::encode_all(plain, 0).unwrap()),
    ]
}

#[test]
fn every_encoding_gives_the_snapshot() {
    for (name, file) in encodings(SNAPSHOT) {
        assert!(unpack_within(&file, 1 << 20).as_deref() == Ok(SNAPSHOT), "{name}");
    }
}

#[test]
fn bad_files_are_refused_with_the_cause() {
    let assert_refused = |(name, file): (&str, Vec<u8>), bytes_max, cause: &str| {
        let why = unpack_within(&file, bytes_max).map(|it| it.len()).unwrap_err();
        assert!(why.contains(cause), "{name}: {why}");
    };
    for (name, file) in encodings(SNAPSHOT) {
        assert_refused((name, file[..file.len() / 2].to_vec()), 1 << 20, "truncated");
        assert_refused((name, file), 8192, "the limit is 8 KiB");
    }
    let mut flipped = SNAPSHOT.to_vec();
    flipped[9000] ^= 1;
    for (plain, cause) in [
        (flipped, "its checksum"),
        (SNAPSHOT[..SNAPSHOT.len() - CHECKSUM_BYTES].to_vec(), "its checksum"),
        ([SNAPSHOT, &[0; 4096]].concat(), "expands past"),
        (vec![0; 4096], "not an etcd snapshot"),
        (b"short".to_vec(), "not an etcd snapshot"),
    ] {
        for file in encodings(&plain) {
            assert_refused(file, 1 << 20, cause);
        }
    }
    assert_refused(("age", b"age-encryption.org/v1\n".to_vec()), 1 << 20, "no key");
}

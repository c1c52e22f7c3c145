//! Copies a directory tree and verifies the copy.
//!
//! The copy is made under a temporary name, synced and read back. It gets its final name only if it equals the source.
//! A failure removes only the partial copy.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use ring::digest::{Context, SHA256};

use super::files::{
    exists, io_failure, make_dir, remove_created_path, rename, sorted_dir_entries, sync_dir,
};
use crate::dispatch::progress::ByteProgress;
use quorate_domain::{
    base::text,
    rules::action::{ErrorKind, Failure},
};

/// Bytes per read: a cancelled copy stops within one of these.
const CHUNK_BYTES: usize = 1 << 20;
/// A page of zeros, for detecting the preallocated space in a WAL.
static ZEROS: [u8; 4096] = [0; 4096];
/// The most bytes written between syncs. A sync cannot be interrupted, so this bounds how long a cancellation waits.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;

/// The file count, size and checksum of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopySummary {
    pub(crate) files: i64,
    pub(crate) bytes: i64,
    /// SHA-256 over the relative paths and the SHA-256 of each file.
    pub(crate) sha256: String,
}

/// Copies each `(from, name)` to `to/name`. If `to` already exists, it must equal the sources. Nothing is copied then,
/// and the second return value is false.
pub(crate) fn copy(
    parts: &[(PathBuf, &str)],
    to: &Path,
    stop: &AtomicBool,
) -> Result<(CopySummary, bool), Failure> {
    let partial = to.with_extension("partial");
    remove_created_path(&partial)?;
    if exists(to)? {
        return verify_copy(parts, to, stop).map(|copied| (copied, false));
    }
    // Progress covers two passes over the data: copying it, then comparing the source with the copy.
    ByteProgress::current().set_passes(2);
    let made = copy_parts(parts, &partial, stop).and_then(|()| verify_copy(parts, &partial, stop));
    match made {
        Ok(copied) => rename(&partial, to).map(|()| (copied, true)),
        Err(failure) => {
            // Ignore a failure to remove the partial copy, so that the original error is reported. A retry removes it.
            drop(remove_created_path(&partial));
            Err(failure)
        }
    }
}

fn copy_parts(parts: &[(PathBuf, &str)], to: &Path, stop: &AtomicBool) -> Result<(), Failure> {
    make_dir(to)?;
    for (from, name) in parts {
        copy_tree(from, &to.join(name), stop)?;
    }
    sync_dir(to)
}

fn copy_tree(from: &Path, to: &Path, stop: &AtomicBool) -> Result<(), Failure> {
    let meta = fs::metadata(from).map_err(|error| io_failure("stat of", from, &error))?;
    ensure_safe_to_copy(from, &meta)?;
    if !meta.is_dir() {
        return copy_file(from, to, stop);
    }
    make_dir(to)?;
    for entry in entries_except_quorate_dir(from)? {
        copy_tree(&entry, &to.join(entry.file_name().unwrap_or_default()), stop)?;
    }
    sync_dir(to)
}

/// Refuses a link to another user's files, which etcd's user could plant for root to follow. Also refuses devices and
/// pipes, which could be read for ever.
fn ensure_safe_to_copy(path: &Path, behind: &fs::Metadata) -> Result<(), Failure> {
    let itself = fs::symlink_metadata(path).map_err(|error| io_failure("stat of", path, &error))?;
    let what = if !behind.is_dir() && !behind.is_file() {
        "neither a file nor a directory"
    } else if itself.uid() != 0 && itself.uid() != behind.uid() {
        "a link to another user's file or directory"
    } else {
        return Ok(());
    };
    let message = format!(
        "{} is {what}, so it was not copied. Find out who created it, and remove it",
        path.display()
    );
    Err(Failure::new(ErrorKind::Denied, message))
}

/// The entries of a directory, except `.quorate`.
fn entries_except_quorate_dir(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    Ok(sorted_dir_entries(dir)?.into_iter().filter(|entry| !entry.ends_with(".quorate")).collect())
}

fn copy_file(from: &Path, to: &Path, stop: &AtomicBool) -> Result<(), Failure> {
    let mut source = File::open(from).map_err(|error| io_failure("opening", from, &error))?;
    let mut target = File::create(to).map_err(|error| io_failure("creating", to, &error))?;
    let (mut length, mut unsynced) = (0, 0);
    let mut sink = |chunk: &[u8]| {
        length += chunk.len() as u64;
        // A WAL is mostly preallocated zeros, 64 MiB at a time, so leave holes instead of writing them.
        let written = if chunk.chunks(ZEROS.len()).all(|page| ZEROS.starts_with(page)) {
            target.seek(SeekFrom::Start(length)).map(drop)
        } else {
            target.write_all(chunk)
        };
        written.map_err(|error| io_failure("writing", to, &error))?;
        unsynced += chunk.len() as u64;
        if unsynced < UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        unsynced = 0;
        target.sync_data().map_err(|error| io_failure("syncing", to, &error))
    };
    read_all(&mut source, from, stop, &mut sink)?;
    target.set_len(length).map_err(|error| io_failure("writing", to, &error))?;
    let mode =
        source.metadata().map_err(|error| io_failure("stat of", from, &error))?.permissions();
    target.set_permissions(mode).map_err(|error| io_failure("writing", to, &error))?;
    target.sync_all().map_err(|error| io_failure("syncing", to, &error))
}

fn read_all(
    file: &mut impl Read,
    path: &Path,
    stop: &AtomicBool,
    sink: &mut dyn FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut total = 0;
    loop {
        if stop.load(Ordering::Relaxed) {
            return Err(Failure::new(
                ErrorKind::Timeout,
                format!("reading {} was cancelled", path.display()),
            ));
        }
        match file.read(&mut chunk) {
            Ok(0) => return Ok(total),
            Ok(count) => {
                sink(&chunk[..count])?;
                total += count as u64;
                ByteProgress::current().add(count as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(io_failure("reading", path, &error)),
        }
    }
}

/// Compares sources and copy, both read from their files.
fn verify_copy(
    parts: &[(PathBuf, &str)],
    to: &Path,
    stop: &AtomicBool,
) -> Result<CopySummary, Failure> {
    let (mut source, mut copied_files) = (Vec::new(), 0);
    for (from, name) in parts {
        compare_tree(from, Path::new(name), to, stop, &mut source)?;
        copied_files += count_files(&to.join(name))?;
    }
    if source.len() != copied_files {
        let message = format!(
            "the copy {} has {}, but its source has {}",
            to.display(),
            text::count(copied_files, "file"),
            source.len()
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let mut all = Context::new(&SHA256);
    for sum in &source {
        all.update(format!("{}  {}\n", sum.sha256, sum.path.display()).as_bytes());
    }
    let count = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    Ok(CopySummary {
        files: count(source.len() as u64),
        bytes: count(source.iter().map(|sum| sum.bytes).sum()),
        sha256: hex::encode(all.finish()),
    })
}

struct FileChecksum {
    path: PathBuf,
    bytes: u64,
    sha256: String,
}

/// Fails unless each file under `from` equals its copy under `to/name`. Collects the files' checksums.
fn compare_tree(
    from: &Path,
    name: &Path,
    to: &Path,
    stop: &AtomicBool,
    into: &mut Vec<FileChecksum>,
) -> Result<(), Failure> {
    if from.is_dir() {
        for entry in entries_except_quorate_dir(from)? {
            let name = name.join(entry.file_name().unwrap_or_default());
            compare_tree(&entry, &name, to, stop, into)?;
        }
    } else {
        into.push(compare_file(from, name, to, stop)?);
    }
    Ok(())
}

/// Fails unless the file `from` equals `to/name` byte for byte. Returns its checksum.
fn compare_file(
    from: &Path,
    name: &Path,
    to: &Path,
    stop: &AtomicBool,
) -> Result<FileChecksum, Failure> {
    let copied = to.join(name);
    let mismatch = || {
        let message =
            format!("the copy {} differs from its source at {}", to.display(), name.display());
        Failure::new(ErrorKind::Conflict, message)
    };
    let unreadable = |error: io::Error| {
        if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) {
            mismatch()
        } else {
            io_failure("reading", &copied, &error)
        }
    };
    let mut source = File::open(from).map_err(|error| io_failure("opening", from, &error))?;
    let mut target = File::open(&copied).map_err(unreadable)?;
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0_u8; CHUNK_BYTES]);
    let mut sink = |chunk: &[u8]| -> Result<(), Failure> {
        hash.update(chunk);
        target.read_exact(&mut buffer[..chunk.len()]).map_err(unreadable)?;
        if buffer.starts_with(chunk) { Ok(()) } else { Err(mismatch()) }
    };
    let bytes = read_all(&mut source, from, stop, &mut sink)?;
    if target.metadata().map_err(unreadable)?.len() != bytes {
        return Err(mismatch());
    }
    Ok(FileChecksum { path: name.into(), bytes, sha256: hex::encode(hash.finish()) })
}

fn count_files(path: &Path) -> Result<usize, Failure> {
    if !path.is_dir() {
        return Ok(1);
    }
    entries_except_quorate_dir(path)?.iter().map(|entry| count_files(entry)).sum()
}

/// A file's SHA-256 in hex, and its length.
///
/// Large data is hashed with `ring`, which has vector code for processors without SHA instructions. `sha2` has none.
pub(crate) fn sha256_file(path: &Path, stop: &AtomicBool) -> Result<(String, u64), Failure> {
    let mut file = File::open(path).map_err(|error| io_failure("opening", path, &error))?;
    let mut hash = Context::new(&SHA256);
    let mut sink = |chunk: &[u8]| {
        hash.update(chunk);
        Ok(())
    };
    let bytes = read_all(&mut file, path, stop, &mut sink)?;
    Ok((hex::encode(hash.finish()), bytes))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::{dispatch::progress, host::storage::files::run_blocking};

    fn mk_tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("data/member/wal")).unwrap();
        fs::create_dir_all(dir.path().join("data/.quorate/run_x/old")).unwrap();
        fs::write(dir.path().join("data/member/wal/0.wal"), vec![7; CHUNK_BYTES + 5]).unwrap();
        fs::write(dir.path().join("data/member/wal/1.tmp"), vec![0; CHUNK_BYTES * 2]).unwrap();
        fs::write(dir.path().join("data/member/db"), b"db").unwrap();
        fs::write(dir.path().join("data/.quorate/run_x/old/x"), b"ours").unwrap();
        dir
    }

    #[test]
    fn copy_refuses_unsafe_links() {
        for target in ["/dev/null", "/etc/passwd"] {
            let dir = mk_tree();
            let link = dir.path().join("data/member/link");
            std::os::unix::fs::symlink(target, &link).unwrap();
            std::os::unix::fs::lchown(&link, Some(1), None).ok(); // fails only if the test is not root
            let parts = [(dir.path().join("data"), "data")];
            let copied = copy(&parts, &dir.path().join("b/backup"), &AtomicBool::new(false));
            assert_eq!(copied.unwrap_err().kind, ErrorKind::Denied, "{target}");
        }
    }

    #[test]
    fn copy_matches_source_without_quorate_files() {
        let dir = mk_tree();
        let parts = [(dir.path().join("data"), "data")];
        let to = dir.path().join("b/backup");
        let going = AtomicBool::new(false);
        let (copied, made) = copy(&parts, &to, &going).unwrap();
        assert!(made);
        assert_eq!((copied.files, copied.bytes), (3, i64::try_from(CHUNK_BYTES * 3).unwrap() + 7));
        assert_eq!(fs::read(to.join("data/member/wal/1.tmp")).unwrap(), vec![0; CHUNK_BYTES * 2]);
        assert_eq!(fs::read(to.join("data/member/db")).unwrap(), b"db");
        assert!(!to.join("data/.quorate").exists());
        assert_eq!(copy(&parts, &to, &going).unwrap(), (copied, false));
        fs::write(to.join("data/member/db"), b"xx").unwrap();
        assert_eq!(copy(&parts, &to, &going).unwrap_err().kind, ErrorKind::Conflict);
    }

    #[test]
    fn altered_copy_is_refused() {
        let dir = mk_tree();
        let (parts, to) = ([(dir.path().join("data"), "data")], dir.path().join("backup"));
        let verify = || copy(&parts, &to, &AtomicBool::new(false)).map(drop).map_err(|f| f.kind);
        assert_eq!(verify(), Ok(()));
        let database = to.join("data/member/db");
        for content in ["d", "dbx"] {
            fs::write(&database, content).unwrap();
            assert_eq!(verify(), Err(ErrorKind::Conflict), "{content}");
        }
        fs::remove_file(&database).unwrap();
        assert_eq!(verify(), Err(ErrorKind::Conflict), "a missing file");
        fs::write(&database, "db").unwrap();
        assert_eq!(verify(), Ok(()));
        fs::write(to.join("data/extra"), "").unwrap();
        assert_eq!(verify(), Err(ErrorKind::Conflict), "an extra file");
    }

    #[test]
    fn cancelled_copy_leaves_nothing() {
        let dir = mk_tree();
        let to = dir.path().join("backup");
        let failure =
            copy(&[(dir.path().join("data"), "data")], &to, &AtomicBool::new(true)).unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Timeout);
        assert!(!to.exists() && !to.with_extension("partial").exists());
    }

    #[tokio::test(start_paused = true)]
    async fn copy_progress_ends_at_its_size() {
        let (dir, reports) = (mk_tree(), RefCell::new(Vec::new()));
        let call = async {
            let (parts, to) = ([(dir.path().join("data"), "data")], dir.path().join("backup"));
            let (copied, _) = run_blocking(move |stop| copy(&parts, &to, stop)).await.unwrap();
            tokio::time::sleep(progress::REPORT_INTERVAL * 2).await;
            copied.bytes.unsigned_abs()
        };
        let size =
            progress::with_progress_reports(call, |bytes| reports.borrow_mut().push(bytes)).await;
        assert_eq!(reports.into_inner(), [size]);
    }

    #[tokio::test(start_paused = true)]
    async fn unchanged_progress_is_reported_once() {
        let (dir, told) = (mk_tree(), RefCell::new(Vec::new()));
        let call = async {
            let file = dir.path().join("data/member/wal/0.wal");
            run_blocking(move |stop| sha256_file(&file, stop)).await.unwrap();
            tokio::time::sleep(progress::REPORT_INTERVAL * 3).await;
        };
        progress::with_progress_reports(call, |bytes| told.borrow_mut().push(bytes)).await;
        assert_eq!(told.into_inner(), [CHUNK_BYTES as u64 + 5]);
    }
}

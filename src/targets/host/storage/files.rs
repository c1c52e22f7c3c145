//! File operations: durable writes, renames, sizes, free space and the contents of a data directory.
//!
//! When a function returns `Ok`, the files and their directories have been synced.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use tokio_util::sync::CancellationToken;

use super::paths::MemberRunPaths;
use crate::dispatch::{deadline, progress::ByteProgress};
use quorate_domain::{
    base::time::format_duration,
    etcd::probe::evidence::DataState,
    rules::action::{ErrorKind, Failure},
};

/// The pause between two syncs of a file that is being written.
const WRITEBACK_INTERVAL: Duration = Duration::from_millis(250);

/// Converts an I/O error into a failure that names the operation and path, with a hint if there is one.
pub(crate) fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    let (kind, hint) = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            (ErrorKind::DiskFull, ". Free up disk space and try again")
        }
        // Not `Denied`: playbooks take that to mean that etcd refused a login.
        io::ErrorKind::PermissionDenied => (ErrorKind::Other, ": check its owner and permissions"),
        io::ErrorKind::NotFound => (ErrorKind::NotFound, ""),
        io::ErrorKind::CrossesDevices => (
            ErrorKind::Invalid,
            ". The destination is on another file system, and quorate moves data only by renaming it",
        ),
        _ => (ErrorKind::Other, ""),
    };
    Failure::new(kind, format!("{what} {} failed: {error}{hint}", path.display()))
}

/// Runs blocking work off the event loop. If the caller is cancelled, the flag passed to `work` is set, and `work`
/// should check it between chunks. Until `work` returns, the calling operation counts as unfinished and its file lock
/// stays held.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    struct SetFlagOnDrop(Arc<AtomicBool>);
    impl Drop for SetFlagOnDrop {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let stop = SetFlagOnDrop(Arc::default());
    let seen = stop.0.clone();
    let holds = (deadline::clone_effect_lock(), deadline::track_work("a file operation"));
    let progress = ByteProgress::current();
    let done = tokio::task::spawn_blocking(move || {
        let done = progress.run_as_current(|| work(&seen));
        drop(holds);
        done
    })
    .await;
    done.unwrap_or_else(|error| {
        Err(Failure::new(ErrorKind::Other, format!("a file operation was aborted: {error}")))
    })
}

/// Runs a blocking read with a timeout, one at a time for each path `at`. A thread on a hung file system cannot be
/// stopped, so later callers queue behind it instead of blocking more threads.
pub(crate) async fn blocking_read_with_timeout<T: Send + 'static>(
    at: &Path,
    limit: Duration,
    work: impl FnOnce(&AtomicBool) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    /// One mutex for each path that is being read.
    static PATH_READ_LOCKS: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>> =
        Mutex::new(BTreeMap::new());
    let turn = PATH_READ_LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    let turn = { turn }.entry(at.to_owned()).or_default().clone();
    let looked = tokio::time::timeout(limit, async {
        let turn = turn.lock_owned().await;
        run_blocking(move |stop| {
            let done = work(stop);
            drop(turn);
            done
        })
        .await
    });
    let looked = looked.await;
    let mut turns = PATH_READ_LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    if turns.get(at).is_some_and(|turn| Arc::strong_count(turn) == 1) {
        turns.remove(at);
    }
    drop(turns);
    looked.unwrap_or_else(|_| {
        let message = format!(
            "reading {} took longer than {}: its file system is not responding",
            at.display(),
            format_duration(limit)
        );
        Err(Failure::new(ErrorKind::Timeout, message))
    })
}

/// Whether the path exists. A symlink counts, even a broken one.
pub(crate) fn exists(path: &Path) -> Result<bool, Failure> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_failure("stat of", path, &error)),
    }
}

/// Fails if any component from `.quorate` down to `path` is a symlink. etcd's user owns that directory and could plant
/// one for root to follow. A link created just after this check is not detected.
pub(crate) fn ensure_no_symlink(path: &Path) -> Result<(), Failure> {
    let mut ours = path.ancestors().take_while(|path| path.iter().any(|part| part == ".quorate"));
    let Some(link) = ours.find(|path| path.is_symlink()) else { return Ok(()) };
    let message = format!(
        "{} is a link that quorate did not create, so it was not followed. Find out who created it, and remove it",
        link.display()
    );
    Err(Failure::new(ErrorKind::Denied, message))
}

/// Makes a directory and its missing parents, each with mode 0700 and the owner of the first
/// directory that was there: a member that runs as its own user must be able to use them.
pub(crate) fn make_dir(path: &Path) -> Result<(), Failure> {
    ensure_no_symlink(path)?;
    let mut missing: Vec<&Path> = Vec::new();
    let mut there = path;
    while !exists(there)? {
        missing.push(there);
        let Some(parent) = there.parent() else { break };
        there = parent;
    }
    let owner = fs::metadata(there).map_err(|error| io_failure("stat of", there, &error))?;
    for dir in missing.into_iter().rev() {
        match DirBuilder::new().mode(0o700).create(dir) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            Err(error) => return Err(io_failure("creating", dir, &error)),
        }
        copy_ownership_if_permitted(dir, &owner)?;
        sync_dir(dir)?;
        dir.parent().map_or(Ok(()), sync_dir)?;
    }
    Ok(())
}

/// Gives a file the owner and group of another one, so that etcd can use it.
fn copy_ownership(path: &Path, like: &fs::Metadata) -> Result<(), Failure> {
    let is = fs::symlink_metadata(path).map_err(|error| io_failure("stat of", path, &error))?;
    if (is.uid(), is.gid()) == (like.uid(), like.gid()) {
        return Ok(());
    }
    // A denied chown is harmless in two cases: the owner already matches, so the group does not matter; or `like`
    // belongs to root, as does the top directory of a pod's volume, which etcd writes through its group.
    let is_optional = is.uid() == like.uid() || like.uid() == 0;
    match lchown(path, Some(like.uid()), Some(like.gid())) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && is_optional => Ok(()),
        result => result.map_err(|error| io_failure("chown of", path, &error)),
    }
}

/// Like [`copy_ownership`], but ignores a lack of permission. For files that only quorate reads.
fn copy_ownership_if_permitted(path: &Path, like: &fs::Metadata) -> Result<(), Failure> {
    match lchown(path, Some(like.uid()), Some(like.gid())) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result.map_err(|error| io_failure("chown of", path, &error)),
    }
}

/// Tests that quorate has the permissions for a rebuild: it writes a file in a scratch directory under `backups`,
/// checks that `data_dir` is writable, and gives the scratch directory the owner of `data_dir`.
pub(crate) fn sample_rebuild_file_operations(
    backups: &Path,
    data_dir: &Path,
) -> Result<(), Failure> {
    let scratch = backups.join(format!(".quorate-writes-{}", uuid::Uuid::now_v7()));
    let result = write_atomic(&scratch.join("file"), "").and_then(|()| {
        if !exists(data_dir)? {
            return Ok(());
        }
        let access = rustix::fs::access(data_dir, rustix::fs::Access::WRITE_OK);
        if let Err(error @ rustix::io::Errno::ACCESS) = access {
            return Err(io_failure("writing to", data_dir, &error.into()));
        }
        copy_ownership_recursively(&scratch, data_dir).map_err(|failure| {
            let hint = format!("Run quorate as the owner of {} or as root", data_dir.display());
            Failure { message: format!("{}. {hint}", failure.message), ..failure }
        })
    });
    result.and(remove_created_path(&scratch).map(drop))
}

/// Recursively gives `path` the owner of `like`.
pub(crate) fn copy_ownership_recursively(path: &Path, like: &Path) -> Result<(), Failure> {
    ensure_no_symlink(path)?;
    let like = fs::metadata(like).map_err(|error| io_failure("stat of", like, &error))?;
    copy_ownership(path, &like)?;
    if path.is_dir() {
        for entry in sorted_dir_entries(path)? {
            chown_tree(&entry, &like)?;
        }
    }
    Ok(())
}

fn chown_tree(path: &Path, like: &fs::Metadata) -> Result<(), Failure> {
    copy_ownership(path, like)?;
    if path.is_dir() && !path.is_symlink() {
        for entry in sorted_dir_entries(path)? {
            chown_tree(&entry, like)?;
        }
    }
    Ok(())
}

/// The entries of a directory, by name.
pub(crate) fn sorted_dir_entries(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let read = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect());
    let mut paths: Vec<PathBuf> = read.map_err(|error| io_failure("listing", dir, &error))?;
    paths.sort();
    Ok(paths)
}

/// Makes a directory's entries durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), Failure> {
    File::open(dir)
        .and_then(|file| file.sync_all())
        .map_err(|error| io_failure("syncing", dir, &error))
}

/// Recursively syncs `path`, for files that an external tool wrote.
pub(crate) fn sync_tree(path: &Path, stop: &AtomicBool) -> Result<(), Failure> {
    if stop.load(Ordering::Relaxed) {
        let message = format!("syncing {} was cancelled", path.display());
        return Err(Failure::new(ErrorKind::Timeout, message));
    }
    if path.is_dir() {
        for entry in sorted_dir_entries(path)? {
            sync_tree(&entry, stop)?;
        }
    }
    sync_dir(path)
}

/// Syncs the file `path` repeatedly while `work` writes it. The kernel would otherwise keep gigabytes in memory, and the
/// disk would be idle until the final sync, which is still the writer's job.
///
/// A failed sync fails the call, because the kernel may not report that error to the writer again.
pub(crate) async fn with_writeback<T>(
    path: &Path,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let finished = CancellationToken::new();
    let writing = async {
        let result = work.await;
        finished.cancel();
        result
    };
    let syncing = async {
        while finished.run_until_cancelled(tokio::time::sleep(WRITEBACK_INTERVAL)).await.is_some() {
            let file = path.to_owned();
            run_blocking(move |_| sync_file_if_present(&file)).await?;
        }
        Ok::<(), Failure>(())
    };
    let (written, synced) = futures::future::join(writing, syncing).await;
    written.and_then(|value| synced.map(|()| value))
}

fn sync_file_if_present(path: &Path) -> Result<(), Failure> {
    match File::open(path).and_then(|file| file.sync_data()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(|error| io_failure("syncing", path, &error)),
    }
}

/// Renames, durably. The target must not exist; its parents are made.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    ensure_no_symlink(from)?;
    if exists(to)? {
        let message =
            format!("{} already exists. Check its contents and move it away", to.display());
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let parent = to.parent().unwrap_or(Path::new("/"));
    make_dir(parent)?;
    fs::rename(from, to).map_err(|error| io_failure("renaming", from, &error))?;
    sync_dir(parent)?;
    from.parent().map_or(Ok(()), sync_dir)
}

/// Creates an empty file, removing any existing one first. etcd's user could have planted a symlink there for root to
/// follow.
fn create_replacing(path: &Path) -> io::Result<File> {
    fs::remove_file(path).ok(); // if this fails, so does the next line
    File::create_new(path)
}

/// Replaces a small file atomically and durably, and gives it the owner of its directory.
pub(crate) fn write_atomic(path: &Path, text: &str) -> Result<(), Failure> {
    let parent = path.parent().unwrap_or(Path::new("/"));
    make_dir(parent)?;
    let partial = path.with_extension("partial");
    let written = create_replacing(&partial).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|error| {
        fs::remove_file(&partial).ok(); // nothing else would clean up after a full disk
        io_failure("writing", &partial, &error)
    })?;
    let owner = fs::metadata(parent).map_err(|error| io_failure("stat of", parent, &error))?;
    copy_ownership_if_permitted(&partial, &owner)?;
    fs::rename(&partial, path).map_err(|error| io_failure("renaming", &partial, &error))?;
    sync_dir(parent)
}

/// Removes a file or directory that quorate created, such as a copy or a restore. Returns whether it existed.
pub(crate) fn remove_created_path(path: &Path) -> Result<bool, Failure> {
    if !exists(path)? {
        return Ok(false);
    }
    ensure_no_symlink(path)?;
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.map_err(|error| io_failure("removing", path, &error))?;
    path.parent().map_or(Ok(()), sync_dir)?;
    Ok(true)
}

/// Whether a member's data is there.
pub(crate) fn data_state(paths: &MemberRunPaths) -> Result<DataState, Failure> {
    if !exists(&paths.data_dir)? {
        return Ok(DataState::Missing);
    }
    let wal = paths.wal();
    if !exists(&paths.data_dir.join("member"))? || !exists(&wal)? {
        return Ok(DataState::Empty);
    }
    let logs = sorted_dir_entries(&wal)?
        .iter()
        .any(|path| path.extension().is_some_and(|ext| ext == "wal"));
    Ok(if logs { DataState::Present } else { DataState::Empty })
}

/// The identity of a directory: its inode and birth time. The device number is omitted because it can change at boot.
/// The `volumes` module identifies the file system separately.
pub(in crate::host) fn directory_identity(dir: &Path) -> Option<String> {
    let meta = fs::metadata(dir).ok()?;
    let born = meta.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let born = born.map_or(0, |at| at.as_nanos());
    Some(format!("{}:{born}", meta.ino()))
}

/// The total bytes of all files under a directory, except `.quorate`.
pub(crate) fn directory_bytes(path: &Path) -> Result<u64, Failure> {
    let meta = match fs::metadata(path) {
        Ok(meta) => meta,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(io_failure("stat of", path, &error)),
    };
    if !meta.is_dir() {
        return Ok(meta.len());
    }
    let mut total = 0;
    for entry in sorted_dir_entries(path)?.iter().filter(|entry| !entry.ends_with(".quorate")) {
        total += directory_bytes(entry)?;
    }
    Ok(total)
}

/// Free bytes for an ordinary user where `path` is, or will be.
pub(crate) fn free_bytes(path: &Path) -> Result<u64, Failure> {
    let mut there = path;
    while !exists(there)? {
        let Some(parent) = there.parent() else { break };
        there = parent;
    }
    let stat =
        rustix::fs::statvfs(there).map_err(|error| io_failure("stat of", there, &error.into()))?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Reads another program's configuration file. Invalid UTF-8 is replaced instead of rejected, because that program
/// accepts such bytes in comments.
pub(in crate::host) fn read_lossy(path: &Path) -> io::Result<String> {
    fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// A file's text, or `None` if it does not exist.
pub(crate) fn read_optional_file(file: &Path) -> Result<Option<String>, Failure> {
    match fs::read_to_string(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_failure("reading", file, &error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Covers requirement E2 (tests/README.md).
    #[tokio::test]
    async fn hung_filesystem_blocks_only_one_thread() {
        let (at, brief) = (Path::new("/hangs"), Duration::from_millis(20));
        let (hangs, hung) = mpsc::channel::<()>();
        let first = blocking_read_with_timeout(at, brief, move |_| Ok(hung.recv().is_ok()))
            .await
            .unwrap_err();
        assert_eq!(first.kind, ErrorKind::Timeout);
        assert!(first.message.contains("/hangs"), "{first}");
        let begun = Arc::new(AtomicBool::new(false));
        let seen = begun.clone();
        let second = blocking_read_with_timeout(at, brief, move |_| {
            seen.store(true, Ordering::Relaxed);
            Ok(())
        })
        .await;
        assert_eq!(second.unwrap_err().kind, ErrorKind::Timeout);
        assert!(!begun.load(Ordering::Relaxed), "no second thread waits for it");
        assert_eq!(
            blocking_read_with_timeout(Path::new("/other"), brief * 500, |_| Ok(1)).await,
            Ok(1)
        );
        hangs.send(()).unwrap();
        assert_eq!(
            blocking_read_with_timeout(at, brief * 500, |_| Ok(2)).await,
            Ok(2),
            "it answers again"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn writeback_reports_sync_failures() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("db");
        let work = || async {
            tokio::time::sleep(WRITEBACK_INTERVAL * 3).await;
            Ok::<_, Failure>(7)
        };
        assert_eq!(with_writeback(&file, work()).await, Ok(7), "the file does not exist yet");
        fs::write(&file, "data").unwrap();
        assert_eq!(with_writeback(&file, work()).await, Ok(7));
        let failure = with_writeback(&file.join("below-a-file"), work()).await.unwrap_err();
        assert!(failure.message.starts_with("syncing "), "{failure}");
    }

    /// Root writes to a directory that etcd's user can also write to. Covers requirement E2 (tests/README.md).
    #[test]
    fn write_ignores_planted_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let [other, claim] = ["shadow", "claim"].map(|name| dir.path().join(name));
        fs::write(&other, "theirs").unwrap();
        std::os::unix::fs::symlink(&other, claim.with_extension("partial")).unwrap();
        write_atomic(&claim, "ours").unwrap();
        assert_eq!(
            [other, claim].map(|path| fs::read_to_string(path).unwrap()),
            ["theirs", "ours"]
        );
    }
}

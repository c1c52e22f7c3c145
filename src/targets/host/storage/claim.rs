//! Stores a run's claim on a member, which keeps other runs from repairing it. The claim is the file `.quorate/claim`
//! in the data directory, where every quorate server finds it.
//!
//! A claim is written only where data exists or a run moved it aside, so never below an unmounted volume.

use std::{
    fs::{self, File, Metadata},
    io::{
        self,
        ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound},
        Read as _,
    },
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    files::{exists, io_failure, remove_created_path, write_atomic},
    paths::MemberRunPaths,
};
use quorate_domain::{
    base::id::RunId,
    etcd::recovery::claim::Claim,
    rules::action::{ErrorKind, Failure},
};

fn claim_dir(places: &MemberRunPaths) -> PathBuf {
    places.data_dir.join(".quorate")
}

/// The path of the claim file.
pub(crate) fn claim_file_path(places: &MemberRunPaths) -> PathBuf {
    claim_dir(places).join("claim")
}

/// Reads the claim. An unparsable file counts as no claim, because no run could release it.
pub(crate) fn read(places: &MemberRunPaths) -> Result<Option<Claim>, Failure> {
    read_file(&claim_file_path(places))
}

fn read_file(path: &Path) -> Result<Option<Claim>, Failure> {
    let read = || {
        let mut file = File::open(path)?;
        let (written, mut text) = (file.metadata()?.modified()?, String::new());
        file.read_to_string(&mut text)?;
        Ok::<_, io::Error>((text, written.elapsed().unwrap_or_default()))
    };
    match read() {
        Ok((text, silent)) => Ok(serde_json::from_str(&text)
            .ok()
            .map(|claim| Claim { since_renewal: silent, ..claim })),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(io_failure("reading", path, &error)),
    }
}

/// Runs `work` on the claim file under an exclusive lock. Returns `None` if the directory was removed meanwhile, which
/// releasing a claim can do.
fn with_exclusive_lock<T>(
    dir: &Path,
    work: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let lock = match File::open(dir) {
        Ok(lock) => lock,
        Err(error) if error.kind() == NotFound => return Ok(None),
        Err(error) => return Err(io_failure("opening", dir, &error)),
    };
    lock.lock().map_err(|error| io_failure("locking", dir, &error))?; // held for one small write
    let inode = |found: io::Result<Metadata>| found.map(|found| (found.dev(), found.ino())).ok();
    if inode(fs::metadata(dir)) != inode(lock.metadata()) {
        return Ok(None);
    }
    work(&dir.join("claim")).map(Some)
}

/// The result of taking a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClaimOutcome {
    /// The claim was newly written.
    Anew,
    /// This run already held the claim.
    Before,
    /// No claim was written, because the member has no data.
    Nowhere,
}

/// Claims the member, unless another run has.
pub(crate) fn acquire(places: &MemberRunPaths, claim: &Claim) -> Result<ClaimOutcome, Failure> {
    let dir = claim_dir(places);
    loop {
        if !exists(&dir)? {
            if !exists(&places.data_dir.join("member"))? {
                return Ok(ClaimOutcome::Nowhere);
            }
            super::files::make_dir(&dir)?;
        }
        if let Some(taken) = with_exclusive_lock(&dir, |path| write_claim_file(path, claim))? {
            return Ok(taken);
        }
    }
}

fn write_claim_file(path: &Path, claim: &Claim) -> Result<ClaimOutcome, Failure> {
    let found = read_file(path)?;
    let (claim, taken) = match found {
        Some(found) if found.run == claim.run => {
            (Claim { since: found.since, ..claim.clone() }, ClaimOutcome::Before)
        }
        Some(found) if found.is_in_force() => return Err(claim_conflict_failure(&found)),
        Some(_) | None => (claim.clone(), ClaimOutcome::Anew),
    };
    let text = serde_json::to_string(&claim).unwrap_or_default();
    write_atomic(path, &(text + "\n"))?;
    Ok(taken)
}

/// The error for a member that another run has claimed.
pub(crate) fn claim_conflict_failure(claim: &Claim) -> Failure {
    Failure::new(ErrorKind::Conflict, claim.to_string())
}

/// Refreshes the claim's heartbeat. Does nothing if this run no longer holds the claim.
pub(crate) fn renew(places: &MemberRunPaths, claim: &Claim) -> Result<(), Failure> {
    match read(places)? {
        Some(found) if found.run == claim.run => acquire(places, claim).map(drop),
        Some(_) | None => Ok(()),
    }
}

/// Releases this run's claim, and returns whether it existed.
pub(crate) fn release(places: &MemberRunPaths, run: RunId) -> Result<bool, Failure> {
    if read(places)?.is_none_or(|found| found.run != run) {
        return Ok(false);
    }
    let dir = claim_dir(places);
    let given = with_exclusive_lock(&dir, |path| {
        if read_file(path)?.is_none_or(|found| found.run != run) {
            return Ok(false);
        }
        let was_there = remove_created_path(path)?;
        // The directory is not empty if a run has moved data aside.
        match fs::remove_dir(&dir) {
            Err(error) if error.kind() != DirectoryNotEmpty => {
                Err(io_failure("removing", &dir, &error))
            }
            Ok(()) | Err(_) => Ok(was_there),
        }
    });
    Ok(given?.unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Barrier,
        thread,
        time::{Duration, SystemTime},
    };

    use uuid::Uuid;

    use super::*;
    use crate::testing::{missing_tools, mk_cluster};
    use quorate_domain::base::time::Time;

    fn sample_claim(run: u128, minutes: i64) -> Claim {
        Claim {
            run: RunId(Uuid::from_u128(run)),
            by: format!("quorate {run}"),
            since: Time(minutes * 60_000),
            since_renewal: Duration::ZERO,
        }
    }

    /// Backdates the claim's last heartbeat by this many minutes.
    fn backdate_heartbeat(places: &MemberRunPaths, minutes: u64) {
        let written = SystemTime::now() - Duration::from_mins(minutes);
        File::options()
            .write(true)
            .open(claim_file_path(places))
            .unwrap()
            .set_modified(written)
            .unwrap();
    }

    fn sample_paths(dir: &Path) -> MemberRunPaths {
        let cluster = mk_cluster(dir, &[1, 2, 3], missing_tools());
        MemberRunPaths::new(&cluster, &cluster.etcd.members[0], RunId(Uuid::nil()))
    }

    /// Covers requirement E21 (tests/README.md).
    #[test]
    fn claim_holds_until_released_or_expired() {
        let dir = tempfile::tempdir().unwrap();
        let places = sample_paths(dir.path());
        assert_eq!(acquire(&places, &sample_claim(1, 0)), Ok(ClaimOutcome::Nowhere));
        assert!(!places.data_dir.exists(), "nothing is made where a volume may be missing");
        fs::create_dir_all(places.data_dir.join("member")).unwrap();
        assert_eq!(acquire(&places, &sample_claim(1, 0)), Ok(ClaimOutcome::Anew));
        backdate_heartbeat(&places, 50);
        let refused = acquire(&places, &sample_claim(2, 500)).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Conflict);
        assert!(refused.message.contains("quorate 1"), "{refused}");
        assert_eq!(acquire(&places, &sample_claim(1, 50)), Ok(ClaimOutcome::Before));
        assert_eq!(read(&places).unwrap().unwrap().since, Time(0));
        assert!(acquire(&places, &sample_claim(2, 100)).is_err(), "it gave a sign of life");
        backdate_heartbeat(&places, 70);
        renew(&places, &sample_claim(2, 100)).unwrap();
        renew(&places, &sample_claim(1, 100)).unwrap();
        assert!(acquire(&places, &sample_claim(2, 150)).is_err());
        backdate_heartbeat(&places, 60);
        assert_eq!(
            acquire(&places, &sample_claim(2, 160)),
            Ok(ClaimOutcome::Anew),
            "silent for an hour"
        );
        assert!(
            acquire(&places, &sample_claim(1, 161)).is_err(),
            "whoever was silent finds the other one"
        );
        assert_eq!(release(&places, sample_claim(1, 0).run), Ok(false));
        assert_eq!(release(&places, sample_claim(2, 0).run), Ok(true));
        assert_eq!(read(&places), Ok(None));
        assert!(!claim_dir(&places).exists(), "nothing is left of it");
    }

    /// Covers requirement E21 (tests/README.md).
    #[test]
    fn concurrent_claim_and_release_are_safe() {
        let dir = tempfile::tempdir().unwrap();
        let places = sample_paths(dir.path());
        fs::create_dir_all(places.data_dir.join("member")).unwrap();
        thread::scope(|scope| {
            for run in 1..=4 {
                let places = &places;
                scope.spawn(move || {
                    for _ in 0..200 {
                        match acquire(places, &sample_claim(run, 0)) {
                            Ok(_) => {
                                assert_eq!(release(places, sample_claim(run, 0).run), Ok(true));
                            }
                            Err(failure) => assert_eq!(failure.kind, ErrorKind::Conflict),
                        }
                    }
                });
            }
        });
        assert!(!claim_dir(&places).exists());
    }

    /// Covers requirement E21 (tests/README.md).
    #[test]
    fn one_concurrent_claim_wins() {
        let dir = tempfile::tempdir().unwrap();
        let places = sample_paths(dir.path());
        fs::create_dir_all(places.data_dir.join("member")).unwrap();
        let ready = Barrier::new(8);
        let won = thread::scope(|scope| {
            let tries: Vec<_> = (1..=8)
                .map(|run| {
                    let (places, ready) = (&places, &ready);
                    scope.spawn(move || {
                        ready.wait();
                        acquire(places, &sample_claim(run, 0)).is_ok()
                    })
                })
                .collect();
            tries.into_iter().map(|one| one.join().unwrap()).filter(|won| *won).count()
        });
        assert_eq!(won, 1);
    }
}

//! Derives the paths of a member's data and of a run's copies from the run id and the member.
//!
//! A run moves data between the data directory and three places: `old` for the member's previous data, `new` for
//! restored data, and `failed` for the data of a failed attempt. Each is `<data_dir>/.quorate/<run>/<place>`, so that a
//! move is a rename. Snapshots, and the copies named `scratch` and `backup`, are in `<backups.dir>/<run>/<member>`.
//!
//! A separate WAL moves to `.quorate/<run>/<place>` *beside* its directory, because etcd deletes a WAL directory's
//! contents before it creates a new one.

use std::path::{Path, PathBuf};

use quorate_domain::{
    base::id::RunId,
    inventory::{Cluster, Member},
    rules::action::{Call, ErrorKind, Failure},
};

/// The fallback directory for stop markers, the files that list processes that were asked to stop. Only root can write
/// there. A reboot clears it, but also ends those processes.
const FALLBACK_STOP_MARKER_DIR: &str = "/run/quorate-told";

/// The paths of one member in one run.
#[derive(Clone, Debug)]
pub(crate) struct MemberRunPaths {
    pub(crate) data_dir: PathBuf,
    pub(crate) wal_dir: Option<PathBuf>,
    backups: PathBuf,
    lock: PathBuf,
    /// The file that lists the processes that were asked to stop, and its fallback path.
    told: [PathBuf; 2],
    run: String,
}

/// One part of a member's data, the `member` directory or a separate WAL, with its two possible locations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberDataPart {
    /// The path that the member uses.
    pub(crate) home: PathBuf,
    /// The path in the run's directory.
    pub(crate) kept: PathBuf,
}

impl MemberRunPaths {
    pub(crate) fn new(cluster: &Cluster, member: &Member, run: RunId) -> Self {
        let run = run.to_string();
        let backups = cluster.etcd.backups.dir.join(&run).join(member.name.as_str());
        let locks = cluster.etcd.backups.dir.join(".locks");
        let lock = locks.join(cluster.name.as_str()).join(member.name.as_str());
        let told = [cluster.etcd.backups.dir.join(".told"), FALLBACK_STOP_MARKER_DIR.into()];
        let told = told
            .map(|dir| dir.join(cluster.name.as_str()).join(member.name.as_str()).join("process"));
        // A WAL directory inside `member` does not count as separate.
        let wal_dir =
            member.wal_dir.clone().filter(|dir| !dir.starts_with(member.data_dir.join("member")));
        Self { data_dir: member.data_dir.clone(), wal_dir, backups, lock, told, run }
    }

    /// The member's WAL directory.
    pub(crate) fn wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join("member/wal"))
    }

    /// The `.quorate` folder in the data directory, which has a subdirectory for each run.
    pub(crate) fn runs_dir(&self) -> PathBuf {
        self.data_dir.join(".quorate")
    }

    /// This run's directory `place` (such as `old`) inside the data directory.
    pub(crate) fn run_dir(&self, place: &str) -> PathBuf {
        self.runs_dir().join(&self.run).join(place)
    }

    /// The path of a separate WAL in this run's directory `place`.
    pub(crate) fn separate_wal_in_run_dir(&self, place: &str) -> Option<PathBuf> {
        let dir = self.wal_dir.as_ref()?;
        let name = dir.file_name()?;
        Some(dir.parent()?.join(".quorate").join(&self.run).join(place).join(name))
    }

    /// The path of the WAL, separate or not, in this run's directory `place`.
    pub(crate) fn wal_in_run_dir(&self, place: &str) -> PathBuf {
        self.separate_wal_in_run_dir(place)
            .unwrap_or_else(|| self.run_dir(place).join("member/wal"))
    }

    /// The paths of the data and the WAL that another run moved to `old`.
    pub(crate) fn old_data_and_wal_of(&self, run: RunId) -> (PathBuf, PathBuf) {
        let its = Self { run: run.to_string(), ..self.clone() };
        (its.run_dir("old").join("member"), its.wal_in_run_dir("old"))
    }

    /// The parts of the data, each with its path in this run's directory `place`.
    pub(crate) fn data_parts(&self, place: &str) -> Vec<MemberDataPart> {
        let member = MemberDataPart {
            home: self.data_dir.join("member"),
            kept: self.run_dir(place).join("member"),
        };
        let wal = self
            .wal_dir
            .clone()
            .zip(self.separate_wal_in_run_dir(place))
            .map(|(home, kept)| MemberDataPart { home, kept });
        std::iter::once(member).chain(wal).collect()
    }

    /// The directory of copies and snapshots of this run.
    pub(crate) fn backup_dir(&self) -> &Path {
        &self.backups
    }

    /// The lock file for all changes to the member on its host, shared by all runs.
    pub(crate) fn lock_file(&self) -> &Path {
        &self.lock
    }

    /// The file that lists the member's processes that were asked to stop, and a fallback path for when it cannot be
    /// written. All runs share both.
    pub(crate) fn stop_marker_files(&self) -> [PathBuf; 2] {
        self.told.clone()
    }

    /// The file with the current argument overrides.
    pub(crate) fn args_file(&self) -> PathBuf {
        self.data_dir.join(".quorate/args")
    }

    /// The file in which this run saves the extra etcd arguments that an operator had set, so that it can restore them.
    pub(crate) fn saved_args_file(&self) -> PathBuf {
        self.run_dir("args")
    }

    /// The file that records the restored WAL's fingerprint before that data is moved in.
    pub(crate) fn restored_fingerprint_file(&self) -> PathBuf {
        self.run_dir("new.log")
    }

    /// The marker file that shows that an operator had masked the member before this run unmasked it.
    pub(crate) fn operator_mask_marker(&self) -> PathBuf {
        self.backups.join("masked")
    }

    /// The snapshot that a run takes.
    pub(crate) fn snapshot(&self) -> PathBuf {
        self.backups.join("snapshot.db")
    }

    /// The marker file that shows that a restored copy of that snapshot had the member's data.
    pub(crate) fn verified_snapshot_marker(&self) -> PathBuf {
        self.backups.join("snapshot.verified")
    }

    /// The data directory of a copy (`scratch`, `backup`).
    pub(crate) fn copied_data(&self, place: &str) -> PathBuf {
        self.backups.join(place).join("data")
    }

    /// The WAL directory of a copy, where the WAL is separate.
    pub(crate) fn copied_wal(&self, place: &str) -> Option<PathBuf> {
        self.wal_dir.as_ref().map(|_| self.backups.join(place).join("wal"))
    }
}

/// The member a call is about.
pub(crate) fn member_from_call<'c>(
    cluster: &'c Cluster,
    call: &Call,
) -> Result<&'c Member, Failure> {
    let name = call.text("member").unwrap_or_default();
    let found = cluster.member(name);
    found.ok_or_else(|| {
        Failure::new(ErrorKind::Invalid, format!("{} has no member {name:?}", cluster.name))
    })
}

/// Reads the name of a data location, such as `old` or `new`, from a call's `argument`. Fails unless it is in
/// `allowed`.
pub(crate) fn run_dir_from_call(
    call: &Call,
    argument: &str,
    allowed: &[&'static str],
) -> Result<&'static str, Failure> {
    let given = call.text(argument).unwrap_or_default();
    allowed.iter().find(|place| **place == given).copied().ok_or_else(|| {
        let allowed = allowed.join(", ");
        Failure::new(
            ErrorKind::Invalid,
            format!("{}: {argument} is {given:?}, but must be one of {allowed}", call.action),
        )
    })
}

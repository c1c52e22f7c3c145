//! The backups that a member's host keeps: `<backups.dir>/kept/<cluster>/<member>/<run>.db`, and beside each what
//! it holds.
//!
//! Only a file with such a note is one of ours. The note is written first and removed last, so none is ever left
//! that nobody would remove.

use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};

use crate::{
    domain::{
        base::{id::RunId, time::Time},
        inventory::{Backups, Cluster, Member},
        rules::action::{ErrorKind, Failure},
    },
    targets::host::{
        copy::hex,
        files::{entries, exists, remove_own, rename, write_atomic},
    },
};

/// What a backup holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Note {
    /// The run that made it.
    pub(crate) run: RunId,
    /// When it was kept.
    pub(crate) at: Time,
    /// What was told of its snapshot.
    pub(crate) snapshot: Json,
}

/// The backups of one member.
#[derive(Clone, Debug)]
pub(crate) struct Shelf {
    pub(crate) dir: PathBuf,
    limits: Backups,
}

impl Shelf {
    pub(crate) fn of(cluster: &Cluster, member: &Member) -> Self {
        let limits = cluster.etcd.backups.clone();
        let dir = limits.dir.join("kept").join(cluster.name.as_str()).join(member.name.as_str());
        Self { dir, limits }
    }

    /// The snapshot that a run kept.
    pub(crate) fn file(&self, run: RunId) -> PathBuf {
        self.dir.join(format!("{run}.db"))
    }

    /// Takes a snapshot in; again, where that was done before.
    pub(crate) fn put(&self, snapshot: &Path, note: &Note) -> Result<(), Failure> {
        let file = self.file(note.run);
        if exists(&file)? {
            return Ok(());
        }
        let text = serde_json::to_string(note).expect("a note is plain data");
        write_atomic(&file.with_extension("json"), &text)?;
        rename(snapshot, &file)
    }

    /// All notes, the newest first: runs are named in the order of their time.
    pub(crate) fn notes(&self) -> Result<Vec<Note>, Failure> {
        if !exists(&self.dir)? {
            return Ok(Vec::new());
        }
        let read = |path: &PathBuf| {
            let note: Note = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
            (self.file(note.run).with_extension("json") == *path).then_some(note)
        };
        let all = entries(&self.dir)?;
        let notes = all.iter().rev().filter(|path| path.extension().is_some_and(|it| it == "json"));
        Ok(notes.filter_map(read).collect())
    }

    /// Removes those beyond the count and the age, but never that of this run; how many went.
    pub(crate) fn thin(&self, own: RunId, now: Time) -> Result<usize, Failure> {
        let (mut stay, mut gone) = (1, 0);
        for note in self.notes()?.iter().filter(|note| note.run != own) {
            let file = self.file(note.run);
            let is_young = self.limits.max_age.is_none_or(|age| now.since(note.at) <= age);
            if stay < self.limits.keep && is_young && exists(&file)? {
                stay += 1;
                continue;
            }
            gone += usize::from(remove_own(&file)?);
            remove_own(&file.with_extension("json"))?;
        }
        Ok(gone)
    }

    /// Whether a backup is what it was when it was kept.
    pub(crate) fn is_whole(&self, note: &Note, stop: &AtomicBool) -> Result<bool, Failure> {
        let path = self.file(note.run);
        let Ok(mut file) = File::open(&path) else { return Ok(false) };
        let (mut sum, mut chunk) = (Sha256::new(), vec![0; 1 << 20]);
        while !stop.load(Ordering::Relaxed) {
            match file.read(&mut chunk) {
                Ok(0) => return Ok(note.snapshot["sha256"] == hex(&sum.finalize())),
                Ok(count) => sum.update(&chunk[..count]),
                Err(_) => return Ok(false), // a bad sector: an older one may be sound
            }
        }
        Err(Failure::new(ErrorKind::Timeout, format!("reading {} was given up", path.display())))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::targets::testing::{mk_cluster, no_tools};

    #[test]
    fn so_many_stay_as_are_young_and_the_last_one_whatever_the_clock_says() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3], no_tools());
        cluster.etcd.backups.keep = 3;
        cluster.etcd.backups.max_age = Some(Duration::from_hours(10));
        let shelf = Shelf::of(&cluster, &cluster.etcd.members[0]);
        let run = |number| RunId(uuid::Uuid::from_u128(number));
        let keep = |number: u128, hour: i64| {
            let (from, at) = (dir.path().join("snapshot"), Time(hour * 3_600_000));
            fs::write(&from, "keys").unwrap();
            shelf.put(&from, &Note { run: run(number), at, snapshot: Json::Null }).unwrap();
            shelf.thin(run(number), at).unwrap();
            shelf.notes().unwrap().iter().map(|note| note.run.0.as_u128()).collect::<Vec<_>>()
        };
        keep(11, 1);
        fs::write(shelf.dir.join("by-hand.db"), "somebody's").unwrap();
        keep(12, 2);
        keep(13, 3);
        assert_eq!(keep(14, 4), [14, 13, 12]);
        assert_eq!(keep(15, 14), [15, 14]);
        assert_eq!(keep(16, 99), [16]);
        assert_eq!(keep(1, 0), [16, 1], "the clock was put back");
        assert!(shelf.dir.join("by-hand.db").exists());
    }
}

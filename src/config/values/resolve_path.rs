//! Resolves the symbolic links in a member's directories without blocking on a hung disk.
//!
//! This runs while the configuration is loaded, so a hung disk must not block it. A path that does not answer is
//! compared as written.

use std::{
    collections::{BTreeMap, HashMap},
    ffi::OsString,
    io::ErrorKind,
    iter,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

/// How long a few directories may take together.
const PATIENCE: Duration = Duration::from_secs(3);
/// How many are asked about at once: the other thread is woken for each question.
const TOGETHER: usize = 64;
/// How long the folders above directories are taken as they were found: those of one inventory share them.
const FRESH: Duration = Duration::from_secs(1);
/// How long one that did not answer is not asked again: every pair of members is compared.
const SILENT: Duration = Duration::from_mins(1);

/// Where each of these lies.
pub(crate) fn lie<'p>(paths: impl IntoIterator<Item = &'p Path>) -> Vec<PathBuf> {
    // one for each who reads files of clusters at the same time
    static IDLE: Mutex<Vec<PathResolver>> = Mutex::new(Vec::new());
    let idle = || IDLE.lock().unwrap_or_else(PoisonError::into_inner);
    let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let paths: Vec<PathBuf> = paths.into_iter().map(whole).collect();
    let mut asker = idle().pop().unwrap_or_else(|| PathResolver::new(follow));
    let places = paths.chunks(TOGETHER).flat_map(|paths| asker.lie(paths)).collect();
    idle().push(asker);
    places
}

/// Where it lies.
pub(crate) fn lies(path: &Path) -> PathBuf {
    lie([path]).pop().unwrap_or_default()
}

/// Paths, and where they lie.
type Worker = (Sender<Vec<PathBuf>>, Receiver<Vec<PathBuf>>);

/// What was found of paths, and where they lie. By their bytes: to compare paths as paths was a sixth of a
/// start with 10,000 clusters.
type Found = HashMap<OsString, (PathBuf, bool)>;
/// Finds where a path lies, with what was found of others.
type Follow = fn(&Path, &mut Found) -> PathBuf;

fn follow(path: &Path, found: &mut Found) -> PathBuf {
    walk(path, found).0
}

/// One folder after the other, so that none is looked up twice; and whether it is missing. What is not there lies where it
/// is named, and nothing is looked for below it.
fn walk(path: &Path, found: &mut Found) -> (PathBuf, bool) {
    if let Some(known) = found.get(path.as_os_str()) {
        return known.clone();
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return (path.canonicalize().unwrap_or_else(|_| path.to_owned()), false);
    };
    let (mut place, is_missing) = walk(parent, found);
    place.push(name);
    if is_missing {
        return (place, true);
    }
    let known = match place.read_link() {
        Ok(_) => (place.canonicalize().unwrap_or(place), false),
        Err(error) => (place, error.kind() == ErrorKind::NotFound),
    };
    found.insert(path.into(), known.clone());
    known
}

/// Asks in a thread that it leaves behind where that one hangs.
struct PathResolver {
    follow: Follow,
    worker: Option<Worker>,
    /// What did not answer, and when. As many as inventories name.
    silent: BTreeMap<PathBuf, Instant>,
}

impl PathResolver {
    const fn new(follow: Follow) -> Self {
        Self { follow, worker: None, silent: BTreeMap::new() }
    }

    fn lie(&mut self, paths: &[PathBuf]) -> Vec<PathBuf> {
        if !paths.iter().any(|path| self.is_silent(path))
            && let Some(answers) = self.ask(paths)
        {
            return answers;
        }
        // one of them hangs, and hides no other one
        paths.iter().map(|path| self.lies(path)).collect()
    }

    fn lies(&mut self, path: &PathBuf) -> PathBuf {
        if self.is_silent(path) {
            return path.clone();
        }
        let answer = self.ask(std::slice::from_ref(path)).and_then(|mut answers| answers.pop());
        answer.unwrap_or_else(|| {
            self.silent.insert(path.clone(), Instant::now());
            path.clone()
        })
    }

    fn is_silent(&self, path: &Path) -> bool {
        self.silent.get(path).is_some_and(|since| since.elapsed() < SILENT)
    }

    fn ask(&mut self, paths: &[PathBuf]) -> Option<Vec<PathBuf>> {
        let (ask, told) = self.worker.take().unwrap_or_else(|| worker(self.follow));
        ask.send(paths.to_owned()).ok()?;
        let answers = told.recv_timeout(PATIENCE).ok()?;
        self.worker = Some((ask, told));
        Some(answers)
    }
}

/// A thread that answers one question after the other, until nobody asks any more.
fn worker(follow: Follow) -> Worker {
    let ((ask, asked), (tell, told)) = (channel::<Vec<PathBuf>>(), channel());
    let answers = move || {
        while let Ok(first) = asked.recv() {
            let (mut found, since) = (Found::new(), Instant::now());
            let more = || asked.recv_timeout(FRESH.checked_sub(since.elapsed())?).ok();
            for paths in iter::once(first).chain(iter::from_fn(more)) {
                // who has stopped waiting asks no more, either
                tell.send(paths.iter().map(|path| follow(path, &mut found)).collect()).ok();
            }
        }
    };
    // Where no thread can be had nobody answers, and the paths are compared.
    drop(thread::Builder::new().name("whereabouts".into()).spawn(answers));
    (ask, told)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows one link; what is named so hangs.
    fn slow(path: &Path, _: &mut Found) -> PathBuf {
        if path.starts_with("/hangs") {
            thread::park_timeout(PATIENCE * 100);
        }
        path.strip_prefix("/link").map_or(path.to_owned(), |rest| Path::new("/data").join(rest))
    }

    #[test]
    fn links_are_followed_wherever_they_stand_in_a_path() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("disk/etcd/m1")).unwrap();
        let link = |to: &str, from: &str| std::os::unix::fs::symlink(to, root.join(from)).unwrap();
        link("disk", "data");
        link("m1", "disk/etcd/current");
        link("nowhere", "disk/etcd/lost");
        let mut found = Found::new();
        let mut lies = |path: &str| {
            let place = follow(&root.join(path), &mut found);
            place.strip_prefix(&root).unwrap().display().to_string()
        };
        assert_eq!(lies("data/etcd/m1"), "disk/etcd/m1");
        assert_eq!(lies("data/etcd/current"), "disk/etcd/m1");
        assert_eq!(lies("data/etcd/current/member"), "disk/etcd/m1/member");
        assert_eq!(lies("data/etcd/lost"), "disk/etcd/lost");
        assert_eq!(lies("data/new/m2"), "disk/new/m2");
    }

    #[test]
    fn a_disk_that_hangs_is_waited_for_once_and_hides_no_other_one() {
        let mut asker = PathResolver::new(slow);
        let paths = ["/link/m1", "/hangs/m2", "/link/m3"].map(PathBuf::from);
        for _ in 0..2 {
            let places = asker.lie(&paths);
            assert_eq!(places, ["/data/m1", "/hangs/m2", "/data/m3"].map(PathBuf::from));
        }
        let silent: Vec<_> = asker.silent.keys().cloned().collect();
        assert_eq!(silent, [PathBuf::from("/hangs/m2")]);
        assert!(asker.worker.is_some(), "it was not asked again");
    }
}

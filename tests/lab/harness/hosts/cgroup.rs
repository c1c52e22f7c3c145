//! Puts a host's processes in one control group, for systemd and for power cuts.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::harness::{GENEROUS, eventually};

/// Where control groups are mounted: the unified tree alone, or it and systemd's own beside each other.
const TREES: [&str; 3] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"];

/// A group by its name, in all trees.
#[derive(Clone, Debug)]
pub(in crate::harness) struct Group(String);

impl Group {
    /// A new group.
    #[track_caller]
    pub(in crate::harness) fn create(name: &str) -> Self {
        let group = Self(name.to_owned());
        for dir in group.dirs() {
            fs::create_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        }
        group
    }

    /// Every group whose name begins with `id` and a dash.
    pub(super) fn all_of(id: &str) -> Vec<Self> {
        let mut names: Vec<String> = trees()
            .flat_map(|tree| fs::read_dir(tree).into_iter().flatten().flatten())
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .filter(|name| name.strip_prefix(id).is_some_and(|rest| rest.starts_with('-')))
            .collect();
        names.sort();
        names.dedup();
        names.into_iter().map(Self).collect()
    }

    /// Its folder in each tree.
    pub(super) fn dirs(&self) -> Vec<PathBuf> {
        trees().map(|tree| tree.join(&self.0)).collect()
    }

    /// Makes it in the trees that single controllers have on older systems, too: containers need them.
    pub(in crate::harness) fn with_controllers(&self) -> Vec<PathBuf> {
        for dir in self.controlled() {
            fs::create_dir(&dir).unwrap();
            // nobody can enter a set without processors
            for file in
                ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|file| dir.join(file).exists())
            {
                fs::write(dir.join(file), fs::read(dir.with_file_name(file)).unwrap()).unwrap();
            }
        }
        [self.dirs(), self.controlled()].concat()
    }

    /// Its folders there: below the test's own, whose limits hold for it.
    fn controlled(&self) -> Vec<PathBuf> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let own = own.filter(|(tree, _)| !tree.is_empty() && !tree.starts_with("name="));
        own.map(|(tree, path)| format!("{}/{tree}{path}/{}", TREES[0], self.0).into()).collect()
    }

    /// Whether the process is in this group, in a unit of this name.
    pub(in crate::harness) fn holds(&self, pid: u32, unit: &str) -> bool {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let (host, unit) = (format!(":/{}/", self.0), format!("/{unit}"));
        groups.lines().any(|line| line.contains(&host) && line.ends_with(&unit))
    }

    /// Whether the process is in this group, in a pod, and of this program.
    pub(in crate::harness) fn holds_in_a_pod(&self, pid: u32, program: &str) -> bool {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let is_its =
            |line: &str| line.contains(&format!("/{}/", self.0)) && line.contains("kubepods");
        read("comm").trim() == program && read("cgroup").lines().any(is_its)
    }

    /// Kills every process in it at once, and waits until none is left.
    pub(in crate::harness) fn kill(&self) {
        for dir in self.dirs() {
            // Only the unified tree has these files, and every process of the group is in it.
            if fs::write(dir.join("cgroup.kill"), "1").is_ok() {
                let events = dir.join("cgroup.events");
                eventually(GENEROUS, "a killed host is gone", || {
                    fs::read_to_string(&events).is_ok_and(|text| text.contains("populated 0"))
                });
            }
        }
    }

    /// The same, and the group is gone too.
    pub(in crate::harness) fn end(&self) {
        self.kill();
        self.dirs().iter().chain(&self.controlled()).for_each(|dir| remove(dir));
    }
}

fn trees() -> impl Iterator<Item = &'static Path> {
    TREES.iter().map(Path::new).filter(|tree| tree.join("cgroup.procs").exists())
}

/// Removes a group and those below it: a folder whose files are not there to be removed.
fn remove(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove(&entry.path());
        }
    }
    drop(fs::remove_dir(dir));
}

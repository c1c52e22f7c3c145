//! A static pod: a manifest in a folder of the kubelet's, and the process that this comes to.
//!
//! A manifest that somebody writes while ours is out of use, as `kubeadm upgrade` does, is the newer word: it
//! stays, and so does its process.

use std::{
    fs,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use rustix::process::Signal;
use tokio::time::Instant;

use super::unit::last_lines;
use crate::host::{
    node::{
        manifests::{NOTICES, kept, must_have_no_twin},
        runtime,
    },
    process::{self, signal_that},
    service::POLL,
    storage::files::{self, blocking, exists, failure, make_dir, rename},
};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::evidence::Process,
    host::evidence::{Main, Off, ServiceObservation},
    rules::action::{ErrorKind, Failure},
};

/// Where the kubelet has the logs of its containers.
const LOGS: &str = "/var/log/pods";
/// How much of a log is read from its end.
const TAIL: u64 = 8 * 1024;
/// How long a kubelet has to end the pod: its grace of 30 s after that.
const ENDS: Duration = Duration::from_mins(1);
/// After that the process is told by us, and killed this much later.
const TOLD: Duration = Duration::from_secs(10);

/// The program of a static pod, which gives its manifest and its process their names.
fn program(manifest: &Path) -> &str {
    manifest.file_stem().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Its process: a host may run the API servers of other clusters in pods of theirs.
pub(crate) async fn process(manifest: &Path) -> Result<Option<Process>, Failure> {
    let name = program(manifest).to_owned();
    blocking(move |_| {
        let own = uids(Path::new(LOGS), &name);
        let is_own = |found: &Process| {
            let group = fs::read_to_string(format!("/proc/{}/cgroup", found.pid));
            is_of_pod(&group.unwrap_or_default(), &own)
        };
        Ok(process::of_program(&name).into_iter().rfind(is_own))
    })
    .await
}

/// The uids that the static pod of this program has had: `kube-system_<name>-<node>_<uid>`.
fn uids(logs: &Path, name: &str) -> Vec<String> {
    let pods = files::entries(logs).unwrap_or_default();
    let uid = |path: PathBuf| {
        let pod = path.file_name()?.to_str()?.strip_prefix("kube-system_")?;
        let (pod, uid) = pod.split_once('_')?;
        pod.strip_prefix(name)?.starts_with('-').then(|| uid.to_owned())
    };
    pods.into_iter().filter_map(uid).collect()
}

/// Whether a process of this control group is one of these pods', or of none at all.
fn is_of_pod(group: &str, uids: &[String]) -> bool {
    let is_in = |uid: &String| group.contains(uid) || group.contains(&uid.replace('-', "_"));
    !group.contains("kubepods") || uids.iter().any(is_in)
}

/// How it stands, its process, and its manifest.
pub(super) async fn look(
    manifest: &Path,
    limit: Duration,
) -> Result<(ServiceObservation, Option<Process>, String), Failure> {
    let process = process(manifest).await?;
    let main = process.as_ref().map(|found| Main { pid: found.pid, began: found.started_at });
    let at = manifest.to_owned();
    let (text, is_off, log) = files::looked(manifest, limit, move |_| {
        let text = exists(&at)?.then(|| fs::read_to_string(&at)).transpose();
        let text = text.map_err(|error| failure("reading", &at, &error))?;
        // what quorate moved out is no word of a person
        let is_off = text.is_none() && !exists(&kept(&at))?;
        Ok((text, is_off, log(Path::new(LOGS), program(&at))))
    })
    .await?;
    let (restarts, said) = log.unwrap_or_default();
    let seen = ServiceObservation {
        process: main,
        changes: false,
        hangs: false,
        is_pod: true,
        off: is_off.then_some(Off::NoManifest),
        restarts,
        said,
        answer: None,
    };
    Ok((seen, process, text.unwrap_or_default()))
}

/// How often its container was started again, and its last words: `<pod>_<uid>/<container>/<restarts>.log`.
fn log(logs: &Path, name: &str) -> Option<(u32, Vec<String>)> {
    let is_its = |path: &PathBuf| {
        let dir = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        dir.split('_').nth(1).is_some_and(|pod| pod.starts_with(&format!("{name}-")))
    };
    let pods = files::entries(logs).ok()?.into_iter().filter(is_its);
    let all = pods.filter_map(|pod| files::entries(&pod.join(name)).ok()).flatten();
    let changed = |path: &PathBuf| fs::metadata(path).and_then(|file| file.modified()).ok();
    let newest = all.max_by_key(|path| changed(path).unwrap_or(SystemTime::UNIX_EPOCH))?;
    let restarts = newest.file_stem()?.to_str()?.parse().unwrap_or_default();
    let mut file = fs::File::open(&newest).ok()?;
    let from = file.metadata().ok()?.len().saturating_sub(TAIL);
    file.seek(SeekFrom::Start(from)).ok()?;
    let mut text = Vec::new();
    file.read_to_end(&mut text).ok()?;
    // each line begins with its time, its stream and a letter
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().map(|line| line.splitn(4, ' ').nth(3).unwrap_or(line));
    Some((restarts, last_lines(&lines.collect::<Vec<_>>().join("\n"))))
}

/// Whether its manifest is in use, and whether one is kept beside.
pub(crate) async fn stands(manifest: &Path) -> Result<(bool, bool), Failure> {
    let (home, kept) = (manifest.to_owned(), kept(manifest));
    blocking(move |_| Ok((exists(&home)?, exists(&kept)?))).await
}

/// Moves its manifest out of use, and waits until the kubelet has ended it. One that is out already was moved by
/// quorate, and is to come back like any other.
pub(crate) async fn move_out(manifest: &Path) -> Result<(), Failure> {
    let before = process(manifest).await?;
    let (home, kept) = (manifest.to_owned(), kept(manifest));
    let was_in_use = blocking(move |_| {
        must_have_no_twin(&home)?;
        if !exists(&home)? && exists(&kept)? {
            return Ok(false);
        }
        make_dir(kept.parent().unwrap_or(Path::new("/")))?;
        rename(&home, &kept).map(|()| true)
    });
    let was_in_use = was_in_use.await?;
    let began = Instant::now();
    if before.is_none() && was_in_use {
        // nothing shows that the kubelet has seen it, and a manifest that is soon back was never away
        tokio::time::sleep(NOTICES).await;
    }
    let mut told = None;
    while let Some(process) = process(manifest).await? {
        let ticks = process::ticks(process.pid);
        // asked after the process was found: one of a new manifest is never taken for the old one
        if let (true, _) = stands(manifest).await? {
            break;
        }
        // one that began since is somebody else's, and may be the one that serves
        if before.as_ref().is_none_or(|old| old.pid != process.pid) {
            if began.elapsed() >= ENDS {
                break;
            }
            tokio::time::sleep(POLL).await;
            continue;
        }
        match told {
            // a kubelet that has not reached the API since its start ends no pod
            None if began.elapsed() >= ENDS => {
                signal_that(process.pid, ticks, Signal::TERM)?;
                told = Some(Instant::now());
            }
            // it holds nothing
            Some(at) if at.elapsed() >= TOLD => signal_that(process.pid, ticks, Signal::KILL)?,
            None | Some(_) => {}
        }
        if began.elapsed() >= ENDS + TOLD * 3 {
            let message = format!(
                "{} (process {}) is still running after its manifest was moved out and it was killed. Find out what is \
                 starting it",
                program(manifest),
                process.pid
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Moves its manifest back into use; whether it was out. Where a new one is in use, the old one stays beside
/// the folder for people, under a name from which nothing is moved back.
pub(crate) async fn move_in(manifest: &Path, run: RunId) -> Result<bool, Failure> {
    if stands(manifest).await? == (false, true) {
        // the same file is the same pod to the kubelet, which would go on waiting after its crashes
        runtime::forget_crashes(program(manifest)).await;
    }
    let (home, kept) = (manifest.to_owned(), kept(manifest));
    blocking(move |_| {
        if !exists(&kept)? {
            return Ok(false); // it is back, or a person has taken it away
        }
        if exists(&home)? {
            return rename(&kept, &kept.with_extension(format!("superseded-{run}")))
                .map(|()| false);
        }
        rename(&kept, &home)?;
        // with the manifest of another service in it it stays
        kept.parent().map(fs::remove_dir).transpose().ok();
        Ok(true)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_server_of_another_cluster_is_not_taken_for_ours() {
        let dir = tempfile::tempdir().unwrap();
        for pod in ["kube-system_kube-apiserver-n1_0a-1b", "tenant_kube-apiserver-0_0c"] {
            fs::create_dir(dir.path().join(pod)).unwrap();
        }
        let own = uids(dir.path(), "kube-apiserver");
        assert_eq!(own, ["0a-1b"]);
        assert!(is_of_pod("0::/kubepods.slice/kubepods-pod0a_1b.slice/cri", &own));
        assert!(is_of_pod("0::/system.slice/kube-apiserver.service", &own));
        assert!(!is_of_pod("0::/kubepods/burstable/pod0c/1", &own));
    }

    #[test]
    fn the_last_words_of_a_container_are_those_of_its_last_start() {
        let dir = tempfile::tempdir().unwrap();
        let write = |pod: &str, file: &str, text: &str| {
            let container = dir.path().join(pod).join("kube-apiserver");
            fs::create_dir_all(&container).unwrap();
            fs::write(container.join(file), text).unwrap();
        };
        assert_eq!(log(dir.path(), "kube-apiserver"), None);
        write("kube-system_kube-apiserver-n1_ab", "3.log", "2026-12-24T00:00:00Z stderr F first\n");
        write(
            "kube-system_kube-apiserver-n1_ab",
            "4.log",
            "2026-12-24T00:00:01Z stderr F no room\n",
        );
        write("kube-system_kube-apiserver-proxy", "9.log", "");
        fs::remove_dir_all(dir.path().join("kube-system_kube-apiserver-proxy")).unwrap();
        write("kube-system_other-n1_ab", "9.log", "2026-12-24T00:00:02Z stderr F other\n");
        assert_eq!(log(dir.path(), "kube-apiserver"), Some((4, vec!["no room".to_owned()])));
    }
}

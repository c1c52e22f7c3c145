//! Manages a static pod through its manifest in the kubelet's folder and its process.
//!
//! If someone writes a new manifest while the old one is moved out, as `kubeadm upgrade` does, the new manifest and its
//! process stay.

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
        manifests::{KUBELET_RESCAN_TIME, ensure_no_duplicate_manifest, moved_out_path},
        runtime,
    },
    process::{self, signal_exact_process},
    service::POLL_INTERVAL,
    storage::files::{self, exists, io_failure, make_dir, rename, run_blocking},
};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::evidence::Process,
    host::evidence::{MainProcess, ServiceObservation, ServiceOffReason},
    rules::action::{ErrorKind, Failure},
};

/// The kubelet's directory for container logs.
const POD_LOGS_DIR: &str = "/var/log/pods";
/// How many bytes are read from the end of a log.
const LOG_TAIL_BYTES: u64 = 8 * 1024;
/// How much of a log to search for an exit's cause. A Go stack dump can follow it.
const EXIT_LOG_BYTES: u64 = 128 * 1024;
const EXIT_LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the kubelet has to stop the pod, including the 30 s grace period.
const POD_STOP_TIMEOUT: Duration = Duration::from_mins(1);
/// The time between SIGTERM and SIGKILL if quorate has to stop the process itself.
const SIGKILL_DELAY: Duration = Duration::from_secs(10);

/// The name of a static pod's program, taken from the manifest's file name.
fn program_name(manifest: &Path) -> &str {
    manifest.file_stem().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The static pod's process. API servers of other clusters that run in pods on this host are ignored.
pub(crate) async fn find_pod_process(manifest: &Path) -> Result<Option<Process>, Failure> {
    let name = program_name(manifest).to_owned();
    run_blocking(move |_| {
        let own = pod_uids_from_logs(Path::new(POD_LOGS_DIR), &name);
        let is_own = |found: &Process| {
            let group = fs::read_to_string(format!("/proc/{}/cgroup", found.pid));
            is_own_or_non_pod_cgroup(&group.unwrap_or_default(), &own)
        };
        Ok(process::find_by_program(&name).into_iter().rfind(is_own))
    })
    .await
}

/// All UIDs that this program's static pod has had, from log directories named `kube-system_<name>-<node>_<uid>`.
fn pod_uids_from_logs(logs: &Path, name: &str) -> Vec<String> {
    let pods = files::sorted_dir_entries(logs).unwrap_or_default();
    let uid = |path: PathBuf| {
        let pod = path.file_name()?.to_str()?.strip_prefix("kube-system_")?;
        let (pod, uid) = pod.split_once('_')?;
        pod.strip_prefix(name)?.starts_with('-').then(|| uid.to_owned())
    };
    pods.into_iter().filter_map(uid).collect()
}

/// Whether this cgroup belongs to one of these pods, or to no pod at all.
fn is_own_or_non_pod_cgroup(group: &str, uids: &[String]) -> bool {
    let is_in = |uid: &String| group.contains(uid) || group.contains(&uid.replace('-', "_"));
    !group.contains("kubepods") || uids.iter().any(is_in)
}

/// Probes a static pod. Returns its state, its process and the text of its manifest.
pub(super) async fn probe_static_pod(
    manifest: &Path,
    limit: Duration,
) -> Result<(ServiceObservation, Option<Process>, String), Failure> {
    let process = find_pod_process(manifest).await?;
    let main =
        process.as_ref().map(|found| MainProcess { pid: found.pid, began: found.started_at });
    let at = manifest.to_owned();
    let (text, is_off, log) = files::blocking_read_with_timeout(manifest, limit, move |_| {
        let text = exists(&at)?.then(|| fs::read_to_string(&at)).transpose();
        let text = text.map_err(|error| io_failure("reading", &at, &error))?;
        // A missing manifest means that an operator turned the pod off, unless quorate itself moved it out.
        let is_off = text.is_none() && !exists(&moved_out_path(&at))?;
        Ok((text, is_off, restarts_and_log_tail(Path::new(POD_LOGS_DIR), program_name(&at))))
    })
    .await?;
    let (restarts, said) = log.unwrap_or_default();
    let seen = ServiceObservation {
        process: main,
        is_starting_or_stopping: false,
        hangs: false,
        is_pod: true,
        off: is_off.then_some(ServiceOffReason::NoManifest),
        restarts,
        log_lines: said,
        readiness: None,
    };
    Ok((seen, process, text.unwrap_or_default()))
}

/// The container's restart count and last log lines, from `<pod>_<uid>/<container>/<restarts>.log`.
fn restarts_and_log_tail(logs: &Path, name: &str) -> Option<(u32, Vec<String>)> {
    read_last_log(logs, name, LOG_TAIL_BYTES).map(|(restarts, text)| (restarts, last_lines(&text)))
}

/// The error that etcd logged in the last start of its static pod, if it has exited with one.
pub(in crate::host) async fn logged_etcd_exit_error() -> Option<String> {
    let logs = Path::new(POD_LOGS_DIR);
    let read = |_: &_| Ok(read_last_log(Path::new(POD_LOGS_DIR), "etcd", EXIT_LOG_BYTES));
    let (_, text) =
        files::blocking_read_with_timeout(logs, EXIT_LOG_TIMEOUT, read).await.ok()??;
    quorate_domain::etcd::health::damage::exit_error(text.lines())
}

/// A container's restart count, and the last `bytes` of the log of its last start.
fn read_last_log(logs: &Path, name: &str, bytes: u64) -> Option<(u32, String)> {
    let is_its = |path: &PathBuf| {
        let dir = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        dir.split('_').nth(1).is_some_and(|pod| pod.starts_with(&format!("{name}-")))
    };
    let pods = files::sorted_dir_entries(logs).ok()?.into_iter().filter(is_its);
    let all = pods.filter_map(|pod| files::sorted_dir_entries(&pod.join(name)).ok()).flatten();
    let changed = |path: &PathBuf| fs::metadata(path).and_then(|file| file.modified()).ok();
    let newest = all.max_by_key(|path| changed(path).unwrap_or(SystemTime::UNIX_EPOCH))?;
    let restarts = newest.file_stem()?.to_str()?.parse().unwrap_or_default();
    let mut file = fs::File::open(&newest).ok()?;
    let from = file.metadata().ok()?.len().saturating_sub(bytes);
    file.seek(SeekFrom::Start(from)).ok()?;
    let mut text = Vec::new();
    file.read_to_end(&mut text).ok()?;
    // Each line starts with a timestamp, a stream name and a tag.
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().map(|line| line.splitn(4, ' ').nth(3).unwrap_or(line));
    Some((restarts, lines.collect::<Vec<_>>().join("\n")))
}

/// Whether the manifest is in the kubelet's folder, and whether a moved-out manifest exists.
pub(crate) async fn manifest_presence(manifest: &Path) -> Result<(bool, bool), Failure> {
    let (home, kept) = (manifest.to_owned(), moved_out_path(manifest));
    run_blocking(move |_| Ok((exists(&home)?, exists(&kept)?))).await
}

/// Moves the manifest out of the kubelet's folder and waits for the pod to stop. Also succeeds if quorate had already
/// moved the manifest out, so that `move_in` later puts it back as usual.
pub(crate) async fn move_out(manifest: &Path) -> Result<(), Failure> {
    let before = find_pod_process(manifest).await?;
    let (home, kept) = (manifest.to_owned(), moved_out_path(manifest));
    let was_in_use = run_blocking(move |_| {
        ensure_no_duplicate_manifest(&home)?;
        if !exists(&home)? && exists(&kept)? {
            return Ok(false);
        }
        make_dir(kept.parent().unwrap_or(Path::new("/")))?;
        rename(&home, &kept).map(|()| true)
    });
    let was_in_use = was_in_use.await?;
    let began = Instant::now();
    if before.is_none() && was_in_use {
        // With no process to watch, nothing shows that the kubelet saw the removal. Wait for its next scan, because it
        // would miss the removal if the manifest came back before then.
        tokio::time::sleep(KUBELET_RESCAN_TIME).await;
    }
    let mut told = None;
    while let Some(process) = find_pod_process(manifest).await? {
        let ticks = process::start_ticks(process.pid);
        // Stop waiting if someone has written a new manifest. Check this after finding the process, so that the new
        // manifest's process is never taken for the old one.
        if let (true, _) = manifest_presence(manifest).await? {
            break;
        }
        // Do not signal a process that started later: someone else started it, and it may be serving.
        if before.as_ref().is_none_or(|old| old.pid != process.pid) {
            if began.elapsed() >= POD_STOP_TIMEOUT {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        match told {
            // Signal the process directly, because a kubelet that has not reached the API server since its start does
            // not stop pods.
            None if began.elapsed() >= POD_STOP_TIMEOUT => {
                signal_exact_process(process.pid, ticks, Signal::TERM)?;
                told = Some(Instant::now());
            }
            // SIGKILL is safe, because the process holds no data.
            Some(at) if at.elapsed() >= SIGKILL_DELAY => {
                signal_exact_process(process.pid, ticks, Signal::KILL)?;
            }
            None | Some(_) => {}
        }
        if began.elapsed() >= POD_STOP_TIMEOUT + SIGKILL_DELAY * 3 {
            let message = format!(
                "{} (process {}) is still running after its manifest was moved out and it was killed. Find out what is \
                 starting it",
                program_name(manifest),
                process.pid
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Moves the manifest back into the kubelet's folder, and returns whether it did. If a new manifest is there, the old
/// one is renamed so that operators can find it and no run moves it back.
pub(crate) async fn move_in(manifest: &Path, run: RunId) -> Result<bool, Failure> {
    if manifest_presence(manifest).await? == (false, true) {
        // The kubelet treats an unchanged manifest as the same pod, and would keep its crash backoff unless the exited
        // containers are removed.
        runtime::remove_exited_containers(program_name(manifest)).await;
    }
    let (home, kept) = (manifest.to_owned(), moved_out_path(manifest));
    run_blocking(move |_| {
        if !exists(&kept)? {
            return Ok(false); // already back, or removed by an operator
        }
        if exists(&home)? {
            return rename(&kept, &kept.with_extension(format!("superseded-{run}")))
                .map(|()| false);
        }
        rename(&kept, &home)?;
        // The directory stays if it holds another service's manifest.
        kept.parent().map(fs::remove_dir).transpose().ok();
        Ok(true)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_api_server_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        for pod in ["kube-system_kube-apiserver-n1_0a-1b", "tenant_kube-apiserver-0_0c"] {
            fs::create_dir(dir.path().join(pod)).unwrap();
        }
        let own = pod_uids_from_logs(dir.path(), "kube-apiserver");
        assert_eq!(own, ["0a-1b"]);
        assert!(is_own_or_non_pod_cgroup("0::/kubepods.slice/kubepods-pod0a_1b.slice/cri", &own));
        assert!(is_own_or_non_pod_cgroup("0::/system.slice/kube-apiserver.service", &own));
        assert!(!is_own_or_non_pod_cgroup("0::/kubepods/burstable/pod0c/1", &own));
    }

    #[test]
    fn container_log_comes_from_last_start() {
        let dir = tempfile::tempdir().unwrap();
        let write = |pod: &str, file: &str, text: &str| {
            let container = dir.path().join(pod).join("kube-apiserver");
            fs::create_dir_all(&container).unwrap();
            fs::write(container.join(file), text).unwrap();
        };
        assert_eq!(restarts_and_log_tail(dir.path(), "kube-apiserver"), None);
        write("kube-system_kube-apiserver-n1_ab", "3.log", "2026-12-24T00:00:00Z stderr F first\n");
        write(
            "kube-system_kube-apiserver-n1_ab",
            "4.log",
            "2026-12-24T00:00:01Z stderr F no room\n",
        );
        write("kube-system_kube-apiserver-proxy", "9.log", "");
        fs::remove_dir_all(dir.path().join("kube-system_kube-apiserver-proxy")).unwrap();
        write("kube-system_other-n1_ab", "9.log", "2026-12-24T00:00:02Z stderr F other\n");
        assert_eq!(
            restarts_and_log_tail(dir.path(), "kube-apiserver"),
            Some((4, vec!["no room".to_owned()]))
        );
    }
}

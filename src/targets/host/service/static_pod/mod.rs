//! Manages a member that runs as a static pod, as with kubeadm.
//!
//! # Design
//!
//! A kubelet has no stop or mask operation: it runs whatever is in its folder. A stop therefore moves the manifest out,
//! only a start moves one in, and a mask is a file that forbids the start ([`folder`]). A member whose manifest is in
//! the folder never counts as down, only as about to start.
//!
//! Nothing here needs an API server, which is down along with its etcd. A kubelet that has not reached one since its
//! own start neither stops a pod nor starts another of the same name (kubernetes#105543). quorate therefore signals the
//! process itself, and gives a pod with argument overrides a new name ([`manifest`]). The kubelet is never restarted.

mod folder;
mod manifest;
mod platform;

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use self::{
    folder::{ActiveManifest, ManifestPaths},
    manifest::StaticPodManifest,
};
use super::{
    POLL_INTERVAL, ReportedServiceState, STATUS_TIMEOUT, ServiceOperation, shorten_run_id,
};
use crate::host::{
    node::{
        manifests::{KUBELET_RESCAN_TIME, moved_out_path},
        runtime,
    },
    process::{self, member_flags},
    storage::files::{self, run_blocking},
};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::{evidence::Process, exit::MemberExit},
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// How long the kubelet needs to settle after a manifest's removal. By then it has created the sandbox of any pod that
/// it was about to start, and has forgotten any pod that it rejected. Its cleanup runs every 2 s.
const KUBELET_SETTLE_TIME: Duration = Duration::from_secs(4);
/// How long the old process has to exit before a manifest is put back: the kubelet's usual grace period plus a margin.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a manifest may wait for the kubelet before a start installs it again. While its API server hangs, as
/// kubeadm's does without its member, a kubelet stalls for 34 s on each request about a mirror pod.
const KUBELET_STALL_TIME: Duration = Duration::from_mins(4);

/// Reads from a manifest's folder, with a timeout.
async fn read_manifest_folder<T: Send + 'static>(
    home: &Path,
    limit: Duration,
    work: impl FnOnce(&ManifestPaths) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let folder = ManifestPaths::for_manifest(home);
    files::blocking_read_with_timeout(home, limit, move |_| work(&folder)).await
}

/// Changes a manifest's folder, off the event loop.
async fn modify_manifest_folder<T: Send + 'static>(
    home: &Path,
    work: impl FnOnce(&ManifestPaths) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let folder = ManifestPaths::for_manifest(home);
    run_blocking(move |_| work(&folder)).await
}

/// Finds the member's process in `/proc`, which works even if the kubelet or the runtime hangs.
async fn find_member_process(member: &Member, limit: Duration) -> Result<Option<Process>, Failure> {
    let own = member.clone();
    files::blocking_read_with_timeout(Path::new("/proc"), limit, move |_| {
        for found in process::find_by_program("etcd").into_iter().rev() {
            if is_in_a_container(&found)? && is_member_process(&own, &found) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    })
    .await
}

/// Whether a process has its own mount namespace. This excludes the temporary etcd processes that quorate runs on
/// copies of the data, which may use the member's identity.
fn is_in_a_container(process: &Process) -> Result<bool, Failure> {
    let its = format!("/proc/{}/ns/mnt", process.pid);
    match fs::read_link(&its) {
        Ok(its) => Ok(fs::read_link("/proc/self/ns/mnt").is_ok_and(|ours| ours != its)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(files::io_failure("reading", Path::new(&its), &error))
        }
        Err(_) => Ok(false), // the process has exited
    }
}

/// Whether a process is this member, by its peer URL or its data directory's inode. Other clusters' etcd on the host
/// may use the same name and container path.
fn is_member_process(member: &Member, process: &Process) -> bool {
    let peers = member_flags::setting(process, "initial-advertise-peer-urls").unwrap_or_default();
    let place = |dir: &Path| fs::metadata(dir).ok().map(|dir| (dir.dev(), dir.ino()));
    let has_its_data = || {
        let dir = member_flags::setting(process, "data-dir");
        let dir = dir.and_then(|dir| place(&member_flags::path_via_proc(process, Path::new(&dir))));
        dir.is_some() && dir == place(&member.data_dir)
    };
    peers.split(',').any(|peer| peer == member.peer) || has_its_data()
}

/// Asks once whether a process runs.
pub(super) async fn query_status(
    member: &Member,
    home: &Path,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    // Read the folder before the process list, so that a process that starts in between is not missed.
    let stands = read_manifest_folder(home, limit, |folder| {
        Ok((
            folder.active_manifest()?,
            folder.time_since_folder_change(),
            folder.read_original().ok(),
        ))
    });
    let (in_use, ago, own) = stands.await?;
    if let Some(mut process) = find_member_process(member, limit).await? {
        process.forces = own.and_then(|own| own.force_new_cluster_source(home));
        return Ok(ReportedServiceState::Runs(process));
    }
    let may_begin = in_use != ActiveManifest::Nothing
        || ago < KUBELET_SETTLE_TIME
        || (ago < KUBELET_RESCAN_TIME
            && !runtime::has_no_ready_sandbox(own.as_ref().map_or("", StaticPodManifest::name))
                .await);
    Ok(if may_begin { ReportedServiceState::Changes } else { ReportedServiceState::Nothing })
}

/// A pod is stopped by moving its manifest away. While the manifest is in place, a running kubelet keeps starting the
/// pod, so the member is down only because it fails.
pub(super) async fn recorded_exit(
    home: &Path,
    limit: Duration,
) -> Result<Option<MemberExit>, Failure> {
    let active = read_manifest_folder(home, limit, ManifestPaths::active_manifest).await?;
    if active == ActiveManifest::Nothing {
        return Ok(Some(MemberExit::Stopped));
    }
    Ok(start_obstacle().await.is_none().then_some(MemberExit::Crashed))
}

/// Where the member's manifest sets `--force-new-cluster`, if it does.
pub(super) async fn force_new_cluster_source(home: &Path) -> Result<Option<String>, Failure> {
    Ok(read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::read_original)
        .await?
        .force_new_cluster_source(home))
}

/// The settings that affect a join, if the manifest is readable.
pub(super) async fn read_start_settings(
    member: &Member,
    home: &Path,
) -> Option<super::ServiceStartSettings> {
    let own =
        read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::read_original).await.ok()?;
    let unjoinable =
        super::joiner::join_obstacle(member, own.member_name(), own.force_new_cluster_source(home));
    Some(super::ServiceStartSettings {
        unjoinable,
        quota: own.backend_quota_bytes(),
        ..Default::default()
    })
}

/// Starts the pod from its own manifest, or from a copy if there are argument overrides. Waits up to `limit` for the
/// kubelet to create the pod.
pub(super) async fn start(
    member: &Member,
    home: &Path,
    args: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), Failure> {
    let began = Instant::now();
    if let Some(run) =
        read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::masking_run).await?
    {
        let message =
            format!("{} was not started: it is masked by {}", member.name, shorten_run_id(run));
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let own =
        read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::read_unique_original).await?;
    let copy = (!args.is_empty()).then(|| own.render_with_args(args, home)).transpose()?;
    if copy.is_none() && find_member_process(member, STATUS_TIMEOUT).await?.is_some() {
        return Ok(()); // the kubelet has already started it
    }
    let args = args.clone();
    let is_recent = read_manifest_folder(home, STATUS_TIMEOUT, move |folder| {
        Ok(folder.time_since_folder_change() < KUBELET_STALL_TIME
            && folder.starts_with_args(&args)?)
    });
    // Move the manifest out and back in, unless an earlier attempt's is still waiting for the kubelet. Otherwise the
    // start would have to wait for the kubelet's crash backoff, which lasts up to five minutes.
    if !(is_recent.await? && runtime::has_no_ready_sandbox(own.name()).await) {
        stop(member, home).await?;
        install_manifest_after_exit(member, home, &own, copy).await?;
    }
    if start_obstacle().await.is_none() {
        while began.elapsed() < limit && runtime::has_no_ready_sandbox(own.name()).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn install_manifest_after_exit(
    member: &Member,
    home: &Path,
    own: &StaticPodManifest,
    copy: Option<String>,
) -> Result<(), Failure> {
    let began = Instant::now();
    // Wait until the old pod is gone. Otherwise the kubelet rejects the new one for a port conflict, and never retries.
    while !matches!(
        query_status(member, home, STATUS_TIMEOUT).await?,
        ReportedServiceState::Nothing
    ) {
        if began.elapsed() >= EXIT_TIMEOUT {
            let message = format!(
                "{} was asked to stop but is still running. Its manifest was moved to {}",
                member.name,
                moved_out_path(home).display()
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // If the kubelet saw the process exit before it saw the manifest's removal, it has restarted the container and
        // may never stop it. Signal that new process too.
        if read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::active_manifest).await?
            == ActiveManifest::Nothing
        {
            terminate(member).await?;
        }
    }
    runtime::remove_exited_containers(own.name()).await;
    modify_manifest_folder(home, move |folder| folder.move_in(copy.as_deref())).await
}

/// Moves the manifest out and sends SIGTERM to the member.
pub(super) async fn stop(member: &Member, home: &Path) -> Result<(), Failure> {
    modify_manifest_folder(home, ManifestPaths::move_out).await?;
    terminate(member).await
}

/// Sends SIGTERM to the member. The kubelet may send it too, but etcd acts only on the first signal.
async fn terminate(member: &Member) -> Result<(), Failure> {
    let Some(Process { pid, .. }) = find_member_process(member, STATUS_TIMEOUT).await? else {
        return Ok(());
    };
    run_blocking(move |_| {
        process::signal_exact_process(pid, process::start_ticks(pid), Signal::TERM)
    })
    .await
}

/// With overrides in `args`, only checks that a start could use them. With none, a member that still runs with
/// overrides is restarted from its original manifest, because a running pod's arguments cannot change. Returns whether
/// anything changed.
pub(super) async fn set_args(
    member: &Member,
    home: &Path,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    if !args.is_empty() {
        return read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::read_unique_original)
            .await?
            .render_with_args(args, home)
            .map(|_| false);
    }
    if !modify_manifest_folder(home, ManifestPaths::retire_copy).await? {
        return Ok(false);
    }
    terminate(member).await?;
    let log = member.wal_dir.clone().unwrap_or_else(|| member.data_dir.join("member/wal"));
    // Put the original manifest back only if the member is not masked and has a WAL. Without data, its original
    // arguments could bootstrap a separate cluster.
    let may_run =
        move |folder: &ManifestPaths| Ok(folder.masking_run()?.is_none() && files::exists(&log)?);
    if read_manifest_folder(home, STATUS_TIMEOUT, may_run).await? {
        install_manifest_after_exit(
            member,
            home,
            &read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::read_original).await?,
            None,
        )
        .await?;
    } else {
        modify_manifest_folder(home, ManifestPaths::move_out).await?;
    }
    Ok(true)
}

/// Blocks the member from starting, and returns whether a mask file was written. None is written if an operator has
/// removed the member's manifest, because such a member already counts as masked.
pub(super) async fn mask(home: &Path, run: RunId) -> Result<bool, Failure> {
    modify_manifest_folder(home, move |folder| folder.mask(run)).await
}

/// Removes the mask, and returns whether there was one. This does not start the member.
pub(super) async fn unmask(home: &Path) -> Result<bool, Failure> {
    modify_manifest_folder(home, ManifestPaths::unmask).await
}

/// The run that blocks the member from starting.
pub(super) async fn blocking_run(home: &Path) -> Result<Option<String>, Failure> {
    read_manifest_folder(home, STATUS_TIMEOUT, ManifestPaths::masking_run).await
}

/// Whether a run blocks the member from starting, or an operator has removed its manifest.
pub(super) async fn is_masked(home: &Path, limit: Duration) -> Result<bool, Failure> {
    read_manifest_folder(home, limit, |folder| {
        Ok(folder.masking_run()?.is_some() || folder.is_missing()?)
    })
    .await
}

/// Removes a mask that a run left on a running member. Returns a description of what was removed.
pub(super) async fn remove_leftover_mask(home: &Path) -> Result<Option<String>, Failure> {
    let Some(run) = blocking_run(home).await? else { return Ok(None) };
    unmask(home).await?;
    Ok(Some(format!("removed a start block left by {}", shorten_run_id(run))))
}

/// Fails if a repair could not manage the pod, or if a run left its manifest moved out or overridden.
pub(super) async fn check_manageable(home: &Path, limit: Duration) -> Result<(), Failure> {
    let stands =
        |folder: &ManifestPaths| Ok((folder.read_unique_original()?, folder.active_manifest()?));
    let (own, in_use) = read_manifest_folder(home, limit, stands).await?;
    if let Some(why) = start_obstacle().await {
        return Err(Failure::new(
            ErrorKind::Invalid,
            format!("a repair could not start the member: {why}"),
        ));
    }
    let back = format!("mv -n {} {}", moved_out_path(home).display(), home.display());
    let message = match in_use {
        ActiveManifest::Own => return own.render_with_args(&BTreeMap::new(), home).map(drop),
        ActiveManifest::Copy => format!(
            "a run left argument overrides on this member. This is expected if `quorate runs` shows that the run is \
             still active. Otherwise, while the other members have quorum without it, run `rm {} && sleep 25 && \
             {back}` (this restarts the member)",
            home.display()
        ),
        ActiveManifest::Nothing => format!(
            "a run moved this member's manifest aside. This is expected if `quorate runs` shows that the run is still \
             active. Otherwise, the next repair of this member puts it back, or you can run `{back}`. Do not move it \
             back if the member has no data or the cluster was rebuilt without it: it would form a separate cluster"
        ),
    };
    Err(Failure::new(ErrorKind::Invalid, message))
}

/// Why the pod cannot be started, if that is known.
pub(super) async fn start_obstacle() -> Option<String> {
    let has_kubelet = run_blocking(|_| Ok(!process::find_by_program("kubelet").is_empty())).await;
    (has_kubelet == Ok(false))
        .then(|| "no kubelet runs on its host. Run `systemctl start kubelet`".into())
}

/// A message suffix that explains why the member is not running.
pub(super) async fn not_running_suffix() -> String {
    if let Some(why) = start_obstacle().await {
        return format!(". The pod cannot start because {why}");
    }
    if let Some(error) = crate::host::node::pod::logged_etcd_exit_error().await {
        return format!(" in /var/log/pods. etcd logged: {error}");
    }
    let why = if runtime::is_responsive().await {
        " in /var/log/pods, or the kubelet's logs if there are none"
    } else {
        ". No container runtime answers on its host. See `systemctl status containerd`"
    };
    why.to_owned()
}

/// The equivalent shell command for an operation, for display.
pub(super) fn manual_command(home: &Path, verb: ServiceOperation) -> String {
    let (mask, kept) = (ManifestPaths::for_manifest(home).mask_file(), moved_out_path(home));
    let (home, kept, mask) = (home.display(), kept.display(), mask.display());
    match verb {
        ServiceOperation::Start => format!(
            "put {kept} at {home} [with data: use `mv -n`; without data: use a copy that adds the arguments for \
             joining]"
        ),
        ServiceOperation::Stop => format!("mv -n {home} {kept}; kill -TERM <its process>"),
        ServiceOperation::Mask => format!("write {mask}"),
        ServiceOperation::Unmask => format!("rm {mask}"),
        ServiceOperation::SetArgs => {
            format!("record the arguments for the copy of {kept} that starts the member")
        }
        ServiceOperation::ResetArgs => {
            format!("test -e {kept} && rm {home} && sleep 25 && mv {kept} {home}")
        }
    }
}

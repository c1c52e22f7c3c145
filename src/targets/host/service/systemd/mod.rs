//! Manages a member that runs as a systemd unit.
//!
//! # Design
//!
//! The plain `systemctl` commands are unsuitable. `mask` has no effect on units in `/etc`, even if it reports success.
//! `start` waits for quorum and then gives up. `stop` uses SIGKILL, and can report success while the process lives on.
//!
//! quorate therefore blocks starts with a drop-in whose assertion always fails ([`drop_in`]). A second drop-in disables
//! the start timeout and SIGKILL. quorate requests starts and stops without waiting, and reads the result from the
//! processes ([`shown`]).

mod arguments;
mod drop_in;
mod next_start;
mod platform;
mod running;
mod shown;
mod text;

use std::{collections::BTreeMap, path::Path, time::Duration};

pub(in crate::host) use self::shown::{UnitProperties, read_unit_properties, systemctl};
use self::{
    drop_in::{DropIn, is_block_effective, no_timeout_drop_in_text},
    next_start::UnitStartConfig,
    running::UnitCacheLookup,
};
use super::{
    ReportedServiceState, START_STOP_TIMEOUT, STATUS_TIMEOUT, ServiceOperation,
    ServiceStartSettings, joiner, shorten_run_id,
};
use crate::host::{
    process::{child::ChildLifetime, command::run},
    storage::files,
};
use quorate_domain::{
    base::id::RunId,
    inventory::{Member, SystemdUnit},
    rules::action::{ErrorKind, Failure},
};

/// Asks once whether a process runs.
pub(super) async fn query_status(
    unit: &SystemdUnit,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    status_from_properties(read_unit_properties(unit, limit).await?, limit).await
}

/// Like `query_status`, but may use cached properties, because probes call it every few seconds. See [`running`].
pub(super) async fn query_status_cached(
    unit: &SystemdUnit,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    match running::lookup_cached_properties(unit, limit).await? {
        UnitCacheLookup::Holds(shown) => match status_from_properties(shown, limit).await? {
            runs @ ReportedServiceState::Runs(_) => Ok(runs),
            ReportedServiceState::Nothing
            | ReportedServiceState::Changes
            | ReportedServiceState::Unseen(_) => query_status(unit, limit).await,
        },
        UnitCacheLookup::Outdated(reloaded) => {
            let shown = read_unit_properties(unit, limit).await?;
            if let Some(reloaded) = reloaded {
                running::cache_properties(unit, shown.clone(), reloaded, limit).await;
            }
            status_from_properties(shown, limit).await
        }
    }
}

async fn status_from_properties(
    shown: UnitProperties,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    let mut says = shown.service_state(limit).await?;
    if let ReportedServiceState::Runs(process) = &mut says {
        // Report the running process even if the unit's files are unreadable.
        process.forces =
            force_source_from_properties(shown, String::new(), limit).await.unwrap_or_default();
    }
    Ok(says)
}

/// Where the next start would get `--force-new-cluster` from. This reloads systemd first, as a start does.
pub(super) async fn force_new_cluster_source(
    unit: &SystemdUnit,
) -> Result<Option<String>, Failure> {
    drop_in::daemon_reload().await?;
    force_source_from_properties(
        read_unit_properties(unit, STATUS_TIMEOUT).await?,
        manager_environment(STATUS_TIMEOUT).await?,
        STATUS_TIMEOUT,
    )
    .await
}

/// Like `force_new_cluster_source`, but returns `None` unless the unit has changed files that systemd has not loaded.
/// Those matter because a repair reloads systemd when it stops the member.
pub(super) async fn unloaded_force_source(unit: &SystemdUnit) -> Result<Option<String>, Failure> {
    let is_unread =
        read_unit_properties(unit, STATUS_TIMEOUT).await?.get("NeedDaemonReload") == "yes";
    if is_unread { force_new_cluster_source(unit).await } else { Ok(None) }
}

/// The environment that systemd passes to all units. It can change without a reload, so it cannot be cached, and
/// periodic probes do not read it.
async fn manager_environment(limit: Duration) -> Result<String, Failure> {
    let argv = ["systemctl", "show-environment"].map(str::to_owned);
    Ok(run(&argv, ChildLifetime::Read, limit).await?.require_success(&argv)?.stdout)
}

async fn force_source_from_properties(
    shown: UnitProperties,
    inherited: String,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let at = Path::new("/etc/systemd/system").join(shown.id());
    files::blocking_read_with_timeout(&at, limit, move |_| {
        Ok(UnitStartConfig::from_properties(shown, &inherited).force_new_cluster_source())
    })
    .await
}

/// A message if a start would use other directories than the inventory names. This first reloads changed unit files, as
/// a start does.
pub(super) async fn data_dir_mismatch(
    unit: &SystemdUnit,
    member: &Member,
) -> Result<Option<String>, Failure> {
    let mut shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    if shown.get("NeedDaemonReload") == "yes" {
        drop_in::daemon_reload().await?;
        shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    }
    dir_mismatch_from_properties(shown, member, STATUS_TIMEOUT).await
}

async fn dir_mismatch_from_properties(
    shown: UnitProperties,
    member: &Member,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let (dir, log) = (member.data_dir.clone(), member.wal_dir.clone());
    files::blocking_read_with_timeout(&member.data_dir, limit, move |_| {
        Ok(UnitStartConfig::from_properties(shown, "").data_dir_mismatch(&dir, log.as_deref()))
    })
    .await
}

/// The member's peer client certificate and key, if its settings name them.
pub(super) async fn peer_cert_and_key(
    unit: &SystemdUnit,
    member: &Member,
) -> Result<Option<(Vec<u8>, Vec<u8>)>, Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    files::blocking_read_with_timeout(&member.data_dir, STATUS_TIMEOUT, move |_| {
        Ok(UnitStartConfig::from_properties(shown, "").peer_cert_and_key())
    })
    .await
}

/// Whether quorate's start-blocking drop-in is in effect, regardless of an operator's mask.
pub(super) async fn is_blocked(unit: &SystemdUnit) -> Result<bool, Failure> {
    is_block_effective(&read_unit_properties(unit, STATUS_TIMEOUT).await?).await
}

/// Whether the unit has no processes, and quorate's start-blocking drop-in will refuse any queued start.
pub(super) async fn is_stopped_and_blocked(unit: &SystemdUnit) -> Result<bool, Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let rests = matches!(shown.get("ActiveState"), "inactive" | "failed");
    Ok(rests
        && is_block_effective(&shown).await?
        && shown.cgroup_pids(STATUS_TIMEOUT).await?.is_empty())
}

/// All processes in the unit. A stop signals each of them.
pub(super) async fn processes(unit: &SystemdUnit) -> Result<Vec<u32>, Failure> {
    read_unit_properties(unit, STATUS_TIMEOUT).await?.cgroup_pids(STATUS_TIMEOUT).await
}

/// A message suffix that explains why the unit is not running. Empty if systemd cannot be queried.
pub(super) async fn not_running_suffix(unit: &SystemdUnit) -> String {
    let Ok(shown) = read_unit_properties(unit, STATUS_TIMEOUT).await else { return String::new() };
    let error = shown.logged_exit_error().await.map(|error| format!(". etcd logged: {error}"));
    error.unwrap_or_default() + &shown.not_running_suffix()
}

/// Whether the unit's last start was an automatic restart.
pub(super) async fn was_restarted(unit: &SystemdUnit) -> bool {
    read_unit_properties(unit, STATUS_TIMEOUT).await.is_ok_and(|shown| shown.was_restarted())
}

/// Sets the argument overrides for future starts, or removes them if `args` is empty. Returns whether that changed
/// anything.
pub(super) async fn set_args(
    unit: &SystemdUnit,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    if !args.is_empty() {
        prepare_start(unit).await?;
    }
    let changed = arguments::apply_overrides(unit, args).await?;
    // Resetting the arguments is a repair's last change to a member. If the member is stopped, also remove the drop-in
    // that disables its timeouts. quorate's next start adds it again.
    if args.is_empty()
        && matches!(query_status(unit, STATUS_TIMEOUT).await?, ReportedServiceState::Nothing)
    {
        drop_in::remove_and_unload(unit, DropIn::Patience).await?;
    }
    Ok(changed)
}

/// Writes the drop-in that disables timeouts, for a stopped member that is about to get overrides and start. One reload
/// then loads both this drop-in and the overrides.
async fn prepare_start(unit: &SystemdUnit) -> Result<(), Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let is_down =
        matches!(shown.service_state(STATUS_TIMEOUT).await, Ok(ReportedServiceState::Nothing));
    if is_down && arguments::ensure_overrides_applicable(unit, &shown).await.is_ok() {
        drop_in::write_without_reload(
            &shown,
            DropIn::Patience,
            no_timeout_drop_in_text(shown.id()),
        )
        .await?;
    }
    Ok(())
}

/// Creates a directory for the unit's user, if it names one. `install` resolves the user name, which a statically
/// linked program cannot do.
pub(super) async fn create_dir_for_unit_user(
    unit: &SystemdUnit,
    dir: &Path,
) -> Result<(), Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let user = shown.get("User");
    if user.is_empty() || shown.get("DynamicUser") == "yes" {
        return Ok(());
    }
    let dir = dir.to_string_lossy();
    let argv = ["install", "-d", "-m", "700", "-o", user, "--", &dir].map(str::to_owned);
    run(&argv, ChildLifetime::Command, STATUS_TIMEOUT).await?.require_success(&argv).map(drop)
}

/// Installs the drop-in that disables the start timeout and SIGKILL. The unit deletes that file when the member becomes
/// ready, which can happen before the file is verified. It happens only once per start, so one retry is enough.
async fn disable_unit_timeouts(unit: &SystemdUnit) -> Result<(), Failure> {
    let put = async || {
        let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
        drop_in::install_and_load(
            unit,
            &shown,
            DropIn::Patience,
            no_timeout_drop_in_text(shown.id()),
        )
        .await
    };
    match put().await {
        Err(failure) if failure.kind == ErrorKind::Tool => put().await.map(drop),
        put => put.map(drop),
    }
}

/// Requests a start with these argument overrides.
pub(super) async fn start(
    unit: &SystemdUnit,
    args: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), Failure> {
    arguments::apply_overrides(unit, args).await?;
    disable_unit_timeouts(unit).await?;
    // Clear the start rate limit of a unit that failed repeatedly. An error here is harmless.
    systemctl(&["reset-failed", "--", &unit.name], STATUS_TIMEOUT).await.ok();
    restart_failed_sockets(unit).await;
    systemctl(&["start", "--no-block", "--", &unit.name], limit).await
}

/// Restarts the unit's failed activation sockets. While the unit is blocked, a socket that keeps triggering it soon
/// fails, and stays failed.
///
/// This must happen just before the member starts. Any earlier, the socket would start the member itself. Any later,
/// systemd would refuse to start the socket, because its service is running. Errors are ignored, because the member
/// also serves without the socket.
async fn restart_failed_sockets(unit: &SystemdUnit) {
    let Ok(shown) = read_unit_properties(unit, STATUS_TIMEOUT).await else { return };
    for name in shown.activation_sockets() {
        let socket = SystemdUnit { name: name.to_owned(), ..unit.clone() };
        if read_unit_properties(&socket, STATUS_TIMEOUT)
            .await
            .is_ok_and(|socket| socket.get("ActiveState") == "failed")
        {
            systemctl(&["reset-failed", "--", name], STATUS_TIMEOUT).await.ok();
            systemctl(&["start", "--no-block", "--", name], STATUS_TIMEOUT).await.ok();
        }
    }
}

/// Requests a stop. A timeout error always comes from the stop request itself, never from its preparation.
pub(super) async fn stop(unit: &SystemdUnit) -> Result<(), Failure> {
    disable_unit_timeouts(unit).await.map_err(|failure| {
        let message = format!("{} was not stopped: {}", unit.name, failure.message);
        Failure::new(ErrorKind::Tool, message)
    })?;
    // Keep dependent units running, because nothing would start them again.
    let alone = "--job-mode=ignore-requirements";
    systemctl(&["stop", "--no-block", alone, "--", &unit.name], START_STOP_TIMEOUT).await?;
    // If the member became ready just now, its unit has deleted the drop-in that disables SIGKILL. Install it again,
    // which also covers the stop in progress. Ignore an error, because the stop has already been requested.
    disable_unit_timeouts(unit).await.ok();
    Ok(())
}

/// Blocks the unit from starting. Returns false if an operator's mask already does. A runtime mask is made persistent,
/// because the member's data may be moved aside, and a reboot must not then start it empty.
pub(super) async fn mask(unit: &SystemdUnit, run: RunId) -> Result<bool, Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    if shown.get("UnitFileState") == "masked-runtime" {
        systemctl(&["mask", "--", &unit.name], STATUS_TIMEOUT).await?;
    }
    if shown.is_masked() {
        return Ok(false);
    }
    // A running member is about to be stopped, which needs the drop-in that disables SIGKILL. Write it now, so that one
    // reload loads it together with the start-blocking drop-in. `stop` verifies that it was loaded.
    if is_active_without_job(&shown) {
        drop_in::write_without_reload(
            &shown,
            DropIn::Patience,
            no_timeout_drop_in_text(shown.id()),
        )
        .await
        .ok();
    }
    let blocked = block(unit, run).await;
    if blocked.is_err() {
        restore_unit_timeouts(unit).await.ok();
    }
    blocked.map(|()| true)
}

/// Whether the unit is active, with no start or stop pending.
fn is_active_without_job(shown: &UnitProperties) -> bool {
    shown.get("ActiveState") == "active" && !shown.has_job()
}

/// Removes the drop-in that disables timeouts from a member that is still running. The unit deletes that file itself
/// only after a start, and this member was never stopped.
async fn restore_unit_timeouts(unit: &SystemdUnit) -> Result<(), Failure> {
    if is_active_without_job(&read_unit_properties(unit, STATUS_TIMEOUT).await?) {
        drop_in::remove_and_unload(unit, DropIn::Patience).await?;
    }
    Ok(())
}

/// Removes quorate's start-blocking drop-in, and returns whether it was present.
async fn unblock(unit: &SystemdUnit) -> Result<bool, Failure> {
    restore_unit_timeouts(unit).await?;
    drop_in::remove_and_unload(unit, DropIn::Block).await
}

/// Removes quorate's start-blocking drop-in unless another run wrote it, and returns whether it did. This also works
/// while an operator has masked the unit.
pub(super) async fn remove_own_block(unit: &SystemdUnit, run: RunId) -> Result<bool, Failure> {
    let by = drop_in::blocking_run(&read_unit_properties(unit, STATUS_TIMEOUT).await?).await?;
    Ok(by.is_none_or(|by| by == run.to_string()) && unblock(unit).await?)
}

async fn block(unit: &SystemdUnit, run: RunId) -> Result<(), Failure> {
    drop_in::install_and_load(
        unit,
        &read_unit_properties(unit, STATUS_TIMEOUT).await?,
        DropIn::Block,
        drop_in::block_drop_in_text(run),
    )
    .await
    .map(drop)
}

/// The run that blocks the unit. `None` if there is none, or if an operator masked the unit, which takes precedence.
pub(super) async fn blocking_run(unit: &SystemdUnit) -> Result<Option<String>, Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    if shown.is_masked() { Ok(None) } else { drop_in::blocking_run(&shown).await }
}

/// Removes the start-blocking drop-in and the argument overrides that a run left on a running member. Returns a
/// description of what was removed.
pub(super) async fn remove_run_leftovers(unit: &SystemdUnit) -> Result<Option<String>, Failure> {
    let run = blocking_run(unit).await?;
    let was_blocked = unblock(unit).await?;
    let had_args = arguments::apply_overrides(unit, &BTreeMap::new()).await?;
    let run = run.map_or_else(|| "a run".to_owned(), shorten_run_id);
    Ok(match (was_blocked, had_args) {
        (false, false) => None,
        (true, _) => Some(format!("removed a start block left by {run}")),
        (false, true) => Some("removed argument overrides left by a run".into()),
    })
}

/// Removes quorate's start-blocking drop-in and any operator's mask. Returns whether there was either.
pub(super) async fn unmask(unit: &SystemdUnit) -> Result<bool, Failure> {
    let had = unblock(unit).await?;
    let is_masked = is_manually_masked(unit).await?;
    if is_masked {
        systemctl_unmask(unit).await?;
    }
    Ok(had || is_masked)
}

/// Whether an operator masked the unit.
pub(super) async fn is_manually_masked(unit: &SystemdUnit) -> Result<bool, Failure> {
    Ok(read_unit_properties(unit, STATUS_TIMEOUT).await?.is_masked())
}

async fn systemctl_unmask(unit: &SystemdUnit) -> Result<(), Failure> {
    systemctl(&["unmask", "--", &unit.name], STATUS_TIMEOUT).await?;
    systemctl(&["unmask", "--runtime", "--", &unit.name], STATUS_TIMEOUT).await
}

/// Replaces an operator's mask with quorate's start-blocking drop-in, because systemd does not load a masked unit.
pub(super) async fn replace_mask_with_block(unit: &SystemdUnit, run: RunId) -> Result<(), Failure> {
    block(unit, run).await?;
    systemctl_unmask(unit).await
}

/// Masks the unit persistently with `systemctl mask`. If `and_block` names a run, that run's start-blocking drop-in is
/// installed too. Otherwise any such drop-in is removed.
pub(super) async fn mask_persistently(
    unit: &SystemdUnit,
    and_block: Option<RunId>,
) -> Result<(), Failure> {
    systemctl(&["mask", "--", &unit.name], STATUS_TIMEOUT).await?;
    match and_block {
        Some(run) => block(unit, run).await,
        None => unblock(unit).await.map(drop),
    }
}

/// Whether quorate's start-blocking drop-in or a mask prevents all starts.
pub(super) async fn is_masked_or_blocked(
    unit: &SystemdUnit,
    limit: Duration,
) -> Result<bool, Failure> {
    let shown = read_unit_properties(unit, limit).await?;
    Ok(shown.is_masked() || is_block_effective(&shown).await?)
}

/// Reads the unit's settings from a single `systemctl show`, because each query starts a process.
pub(super) async fn read_start_settings(
    unit: &SystemdUnit,
    member: &Member,
    run: RunId,
) -> Result<ServiceStartSettings, Failure> {
    let shown = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let by = if shown.is_masked() { None } else { drop_in::blocking_run(&shown).await? };
    let refused = arguments::ensure_overrides_applicable(unit, &shown)
        .await
        .err()
        .filter(|_| !shown.is_masked());
    let next = shown.clone();
    let (name, forces, quota) = files::run_blocking(move |_| {
        let next = UnitStartConfig::from_properties(next, "");
        Ok((next.member_name(), next.force_new_cluster_source(), next.backend_quota_bytes()))
    })
    .await?;
    let is_root = matches!(shown.get("User"), "" | "root");
    let bare = if is_root { None } else { joiner::data_dir_permission_problem(member).await };
    Ok(ServiceStartSettings {
        quota,
        unjoinable: refused
            .map(|failure| failure.message)
            .or_else(|| joiner::join_obstacle(member, name, forces))
            .or(bare),
        masked: Some(shown.is_masked() || by.is_some()),
        concealed: shown.is_masked(),
        restarts: (shown.get("SubState").starts_with("auto-restart") || shown.was_restarted())
            && shown.get("Result") != "timeout",
        left_by: by.filter(|by| *by != run.to_string()),
        disabled: Some(shown.get("UnitFileState") == "disabled"),
        failed: shown.exit_error_message(),
        exit_error: shown.logged_exit_error().await,
        stopped: shown.get("ActiveState") == "inactive" && shown.get("Result") == "success",
    })
}

fn check_writable_with_space(folder: &Path) -> rustix::io::Result<()> {
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)?;
    let disk = rustix::fs::statvfs(folder)?;
    // Do not count the blocks reserved for root as free: a root process that is filling the disk, such as a logger,
    // will use them up next.
    if disk.f_blocks > 0 && disk.f_bavail == 0 { Err(rustix::io::Errno::NOSPC) } else { Ok(()) }
}

/// Checks that a repair could manage the unit. It assumes that no run is active, so it also fails for a run's leftover
/// drop-ins. Returns any caveats as a message suffix.
pub(super) async fn check_manageable(
    unit: &SystemdUnit,
    member: &Member,
    limit: Duration,
) -> Result<String, Failure> {
    let shown = read_unit_properties(unit, limit).await?;
    let id = shown.id();
    let left = [DropIn::Block, DropIn::Arguments].map(|what| what.path(id));
    let message = if !rustix::process::geteuid().is_root() {
        format!(
            "quorate is not running as root on this host, so it cannot stop or mask {id}. Set `become: [sudo, -n]` for \
             this host, and allow `quorate agent` in its sudoers"
        )
    } else if let Some(left) = shown.drop_ins().find(|one| left.iter().any(|path| path == one)) {
        let run = drop_in::blocking_run(&shown).await?;
        let run = run.map_or_else(|| "a run".to_owned(), shorten_run_id);
        format!(
            "{run} left the drop-in {left} in place. This is expected if `quorate runs` shows that the run is still \
             active. Otherwise, the next repair of this member removes it, or you can run `rm {left} && systemctl \
             daemon-reload`. If the cluster was rebuilt without this member, do not start it: it would form a separate \
             cluster",
            left = left.display()
        )
    } else if shown.is_masked() {
        format!("{id} is masked and cannot be started. Run `systemctl unmask {id}`")
    } else if shown.get("UnitFileState") == "disabled" {
        format!("{id} is disabled and will not start at boot. Run `systemctl enable {id}`")
    } else if let Some(key) =
        ["RefuseManualStart", "RefuseManualStop"].iter().find(|key| shown.get(key) == "yes")
    {
        format!("{id} has {key}=yes, so systemd would refuse a repair. Remove that setting")
    } else if let Some(folder) = left[0].ancestors().skip(1).find(|folder| folder.exists())
        && let Err(error) = check_writable_with_space(folder)
    {
        format!(
            "{} cannot be written ({error}), so a repair could not block {id} from starting. Free up disk space, or \
             mount the file system read-write",
            folder.display()
        )
    } else if let Some(place) =
        force_source_from_properties(shown.clone(), manager_environment(limit).await?, limit)
            .await?
    {
        format!("{id} would be started with --force-new-cluster ({place}). Remove the flag")
    } else if let Some(why) = dir_mismatch_from_properties(shown.clone(), member, limit).await? {
        why
    } else {
        arguments::ensure_overrides_applicable(unit, &shown).await?;
        return Ok(shown.bound_units_suffix());
    };
    Err(Failure::new(ErrorKind::Invalid, message))
}

/// The equivalent shell command for an operation, for display.
pub(super) fn manual_command(unit: &SystemdUnit, verb: ServiceOperation) -> String {
    let name = &unit.name;
    let (block, args) = (DropIn::Block.path(name), DropIn::Arguments.path(name));
    let (block, args) = (block.display(), args.display());
    match verb {
        ServiceOperation::Start => format!("systemctl start --no-block {name}"),
        ServiceOperation::Stop => {
            format!("systemctl stop --job-mode=ignore-requirements {name} [never with SIGKILL]")
        }
        ServiceOperation::Mask => {
            format!("write {block}: AssertPathExists=!/; systemctl daemon-reload")
        }
        ServiceOperation::Unmask => format!(
            "rm {block}; systemctl daemon-reload; systemctl unmask {name} [if an operator masked it]"
        ),
        ServiceOperation::SetArgs => format!("write {args}; systemctl daemon-reload"),
        ServiceOperation::ResetArgs => format!("rm {args}; systemctl daemon-reload"),
    }
}

//! Manages a member that runs as a systemd unit.
//!
//! # Design
//!
//! The plain `systemctl` commands are unsuitable. `mask` has no effect on units in `/etc`, even if it reports success.
//! `start` waits for quorum and then gives up. `stop` uses SIGKILL, and can report success while the process lives on.
//!
//! quorate therefore blocks starts with a drop-in whose assertion always fails ([`drop_in`]). A second drop-in disables
//! the start timeout and SIGKILL. quorate requests starts and stops without waiting, and reads the result from the
//! processes ([`properties`]).

mod arguments;
mod drop_in;
mod next_start;
mod platform;
mod running;
mod shown;
mod text;

use std::{path::Path, time::Duration};

pub(in crate::host) use self::shown::{UnitProperties, read_unit_properties, systemctl};
use self::{
    drop_in::{DropIn, no_timeout_drop_in_text},
    next_start::UnitStartConfig,
};
use super::{ReportedServiceState, STATUS_TIMEOUT};
use crate::host::{
    process::{child::ChildLifetime, command::run},
    storage::files,
};
use quorate_domain::{
    base::id::RunId,
    inventory::{Member, SystemdUnit},
    rules::action::{ErrorKind, Failure},
};

async fn status_from_properties(
    properties: UnitProperties,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    let mut says = properties.service_state(limit).await?;
    if let ReportedServiceState::Runs(process) = &mut says {
        // Report the running process even if the unit's files are unreadable.
        process.forces = force_source_from_properties(properties, String::new(), limit)
            .await
            .unwrap_or_default();
    }
    Ok(says)
}

/// The environment that systemd passes to all units. It can change without a reload, so it cannot be cached, and
/// periodic probes do not read it.
async fn manager_environment(limit: Duration) -> Result<String, Failure> {
    let argv = ["systemctl", "show-environment"].map(str::to_owned);
    Ok(run(&argv, ChildLifetime::Read, limit).await?.require_success(&argv)?.stdout)
}

async fn force_source_from_properties(
    properties: UnitProperties,
    inherited: String,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let at = Path::new("/etc/systemd/system").join(properties.id());
    files::blocking_read_with_timeout(&at, limit, move |_| {
        Ok(UnitStartConfig::from_properties(properties, &inherited).force_new_cluster_source())
    })
    .await
}

async fn dir_mismatch_from_properties(
    properties: UnitProperties,
    member: &Member,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let (dir, log) = (member.data_dir.clone(), member.wal_dir.clone());
    files::blocking_read_with_timeout(&member.data_dir, limit, move |_| {
        Ok(UnitStartConfig::from_properties(properties, "").data_dir_mismatch(&dir, log.as_deref()))
    })
    .await
}

/// Writes the drop-in that disables timeouts, for a stopped member that is about to get overrides and start. One reload
/// then loads both this drop-in and the overrides.
async fn prepare_start(unit: &SystemdUnit) -> Result<(), Failure> {
    let properties = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let is_down =
        matches!(properties.service_state(STATUS_TIMEOUT).await, Ok(ReportedServiceState::Nothing));
    if is_down && arguments::ensure_overrides_applicable(unit, &properties).await.is_ok() {
        drop_in::write_without_reload(
            &properties,
            DropIn::Patience,
            no_timeout_drop_in_text(properties.id()),
        )
        .await?;
    }
    Ok(())
}

/// Creates a directory for the unit's user, if it names one. `install` resolves the user name, which a statically
/// linked program cannot do.
async fn create_dir_for_unit_user(unit: &SystemdUnit, dir: &Path) -> Result<(), Failure> {
    let properties = read_unit_properties(unit, STATUS_TIMEOUT).await?;
    let user = properties.get("User");
    if user.is_empty() || properties.get("DynamicUser") == "yes" {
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
        let properties = read_unit_properties(unit, STATUS_TIMEOUT).await?;
        drop_in::install_and_load(
            unit,
            &properties,
            DropIn::Patience,
            no_timeout_drop_in_text(properties.id()),
        )
        .await
    };
    match put().await {
        Err(failure) if failure.kind == ErrorKind::Tool => put().await.map(drop),
        put => put.map(drop),
    }
}

/// Restarts the unit's failed activation sockets. While the unit is blocked, a socket that keeps triggering it soon
/// fails, and stays failed.
///
/// This must happen just before the member starts. Any earlier, the socket would start the member itself. Any later,
/// systemd would refuse to start the socket, because its service is running. Errors are ignored, because the member
/// also serves without the socket.
async fn restart_failed_sockets(unit: &SystemdUnit) {
    let Ok(properties) = read_unit_properties(unit, STATUS_TIMEOUT).await else { return };
    for name in properties.activation_sockets() {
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

/// Whether the unit is active, with no start or stop pending.
fn is_active_without_job(properties: &UnitProperties) -> bool {
    properties.get("ActiveState") == "active" && !properties.has_job()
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

async fn systemctl_unmask(unit: &SystemdUnit) -> Result<(), Failure> {
    systemctl(&["unmask", "--", &unit.name], STATUS_TIMEOUT).await?;
    systemctl(&["unmask", "--runtime", "--", &unit.name], STATUS_TIMEOUT).await
}

fn check_writable_with_space(folder: &Path) -> rustix::io::Result<()> {
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)?;
    let disk = rustix::fs::statvfs(folder)?;
    // Do not count the blocks reserved for root as free: a root process that is filling the disk, such as a logger,
    // will use them up next.
    if disk.f_blocks > 0 && disk.f_bavail == 0 { Err(rustix::io::Errno::NOSPC) } else { Ok(()) }
}

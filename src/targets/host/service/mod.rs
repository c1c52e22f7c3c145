//! Starts, stops, masks and inspects a member's service.
//!
//! This module hides the service manager behind the trait in `platform`, and knows nothing about the steps of a run.

pub(super) mod blank;
pub(crate) mod bootstrap;
mod command;
pub(super) mod exit;
mod holder;
pub(super) mod joiner;
mod platform;
mod static_pod;
pub(super) mod systemd;
mod uncontrolled;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

pub(super) use self::holder::{ensure_database_unused, ensure_member_process};
pub(crate) use self::holder::{foreign_process_message, hidden_process_message};
pub(super) use self::platform::platform_of;
use super::{process, storage::files};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::evidence::Process,
    inventory::{Member, Service},
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
};

/// Limit of one `status` command.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a start or stop command. It is below the step's timeout, so that the error can name the command that
/// hung.
pub(super) const START_STOP_TIMEOUT: Duration = Duration::from_secs(50);
/// The polling interval while a process starts or exits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before repeating a status query that returned a pid that is not in `/proc`. It gives the service manager
/// time to notice an exit.
const STATUS_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The time within which etcd usually exits if its settings or data are bad.
pub(super) const EARLY_EXIT_WINDOW: Duration = Duration::from_secs(3);

/// The result of a single status query to a member's service manager.
pub(super) enum ReportedServiceState {
    /// Nothing runs.
    Nothing,
    /// No process runs, but the service is starting, stopping or waiting to restart after a crash.
    Changes,
    /// The manager names a process that is visible in `/proc`.
    Runs(Process),
    /// The manager names a pid that is not in `/proc`. The process has just exited, or is hidden from quorate.
    Unseen(u32),
}

/// The confirmed state of a member's service.
pub(super) enum ConfirmedServiceState {
    /// No process runs, and no start is pending.
    Down,
    /// No process runs, but the service is starting, stopping or waiting to restart.
    Changes,
    /// The member's process is running.
    Runs(Process),
}

impl ConfirmedServiceState {
    /// The process, if one is running.
    pub(super) fn process(self) -> Option<Process> {
        match self {
            Self::Runs(process) => Some(process),
            Self::Down | Self::Changes => None,
        }
    }
}

/// The member's process; `None` if none runs. A failed query is an error, not proof that nothing runs. It is also an
/// error if the service manager keeps naming a pid that is not in `/proc`.
pub(crate) async fn running_process(
    member: &Member,
    limit: Duration,
) -> Result<Option<Process>, Failure> {
    confirmed_state(member, limit).await.map(ConfirmedServiceState::process)
}

/// Like `running_process`, but also reports a start or stop in progress.
pub(super) async fn confirmed_state(
    member: &Member,
    limit: Duration,
) -> Result<ConfirmedServiceState, Failure> {
    confirm_reported_state(member, limit, query_service_manager(member, limit)).await
}

/// Like `confirmed_state`, but a pending start counts as down if quorate's start-blocking systemd drop-in will refuse
/// it. The stop action uses `confirmed_state` instead, so that it still cancels such a start.
pub(super) async fn state_ignoring_blocked_start(
    member: &Member,
) -> Result<ConfirmedServiceState, Failure> {
    let found = confirmed_state(member, STATUS_TIMEOUT).await?;
    let is_refused = matches!(found, ConfirmedServiceState::Changes)
        && platform_of(&member.service).is_stopped_and_blocked().await?;
    Ok(if is_refused { ConfirmedServiceState::Down } else { found })
}

/// Like [`running_process`], for periodic probes. It may use cached systemd properties.
pub(crate) async fn running_process_cached(
    member: &Member,
    limit: Duration,
) -> Result<Option<Process>, Failure> {
    let first = platform_of(&member.service).query_status_cached(member, limit);
    confirm_reported_state(member, limit, first).await.map(ConfirmedServiceState::process)
}

async fn confirm_reported_state(
    member: &Member,
    limit: Duration,
    first: impl Future<Output = Result<ReportedServiceState, Failure>>,
) -> Result<ConfirmedServiceState, Failure> {
    let began = Instant::now();
    let first = match first.await? {
        ReportedServiceState::Nothing => return Ok(ConfirmedServiceState::Down),
        ReportedServiceState::Changes => return Ok(ConfirmedServiceState::Changes),
        ReportedServiceState::Runs(process) => return Ok(ConfirmedServiceState::Runs(process)),
        ReportedServiceState::Unseen(pid) => pid,
    };
    tokio::time::sleep(STATUS_RETRY_DELAY).await;
    // Both queries share the timeout, but the second always gets a minimum time to answer.
    let left = limit.saturating_sub(began.elapsed()).max(STATUS_RETRY_DELAY);
    match query_service_manager(member, left).await? {
        ReportedServiceState::Nothing => Ok(ConfirmedServiceState::Down),
        ReportedServiceState::Changes => Ok(ConfirmedServiceState::Changes),
        ReportedServiceState::Runs(process) => Ok(ConfirmedServiceState::Runs(process)),
        ReportedServiceState::Unseen(pid) => Err(invisible_process_failure(
            member,
            if pid == first { "on two checks" } else { "on a second check" },
            pid,
        )),
    }
}

/// The error for a process that the service manager names but `/proc` does not show.
pub(super) fn invisible_process_failure(member: &Member, when: &str, pid: u32) -> Failure {
    let name = &member.name;
    let (who, stale) = platform_of(&member.service).pid_source(name);
    let message = format!(
        "{who} reports process {pid} {when}, but it is not in /proc, so the member's state is unknown.{stale} If the \
         process is hidden (another pid namespace, or /proc mounted with hidepid), run quorate where it is visible"
    );
    Failure::new(ErrorKind::Tool, message)
}

/// Queries the service manager once.
pub(super) async fn query_service_manager(
    member: &Member,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    platform_of(&member.service).query_status(member, limit).await
}

/// Requests a start with these argument overrides. Success does not prove that a process runs, and failure does not
/// prove that none does.
pub(super) async fn start(
    member: &Member,
    args: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), Failure> {
    platform_of(&member.service).start(member, args, limit).await
}

/// Where the next start would get `--force-new-cluster` from. Always `None` for custom commands, which cannot be
/// inspected.
pub(super) async fn force_new_cluster_source(member: &Member) -> Result<Option<String>, Failure> {
    platform_of(&member.service).force_new_cluster_source().await
}

/// A message if a start would use other directories than the inventory names, or a broken symlink.
pub(super) async fn data_dir_mismatch(member: &Member) -> Result<Option<String>, Failure> {
    let mut places = vec![member.data_dir.join("member/wal")];
    places.extend(member.wal_dir.clone());
    let link = files::blocking_read_with_timeout(&member.data_dir, STATUS_TIMEOUT, move |_| {
        Ok(places.iter().find_map(|place| find_broken_symlink(place)))
    });
    if let Some(link) = link.await? {
        return Ok(Some(format!(
            "{} is a broken symlink. Mount the volume that it points to",
            link.display()
        )));
    }
    platform_of(&member.service).data_dir_mismatch(member).await
}

fn find_broken_symlink(path: &Path) -> Option<PathBuf> {
    let is_broken = |part: &&Path| part.is_symlink() && part.try_exists().is_ok_and(|is| !is);
    path.ancestors().find(is_broken).map(Path::to_owned)
}

/// Requests a stop, never with SIGKILL, and returns whether the command succeeded. Only a timeout error leaves it
/// unknown whether the request was sent.
pub(super) async fn stop(member: &Member) -> Result<bool, Failure> {
    platform_of(&member.service).stop(member).await
}

/// The pids that a stop request signals, including `pid`. All of them must be watched, because a wrapper script may
/// exit before the member that it started.
pub(super) async fn pids_signalled_by_stop(member: &Member, pid: u32) -> Result<Vec<u32>, Failure> {
    let mut pids = platform_of(&member.service).processes().await?;
    if !pids.contains(&pid) {
        pids.push(pid);
    }
    Ok(pids)
}

/// Blocks the member from starting, and returns whether that changed anything. `masked` is whether the member was
/// masked when it was last read; `None` if that is unknown.
pub(super) async fn mask(
    member: &Member,
    masked: Option<bool>,
    run: RunId,
) -> Result<bool, Failure> {
    platform_of(&member.service).mask(member, masked, run).await
}

/// The ID of another run that has masked the member, if any. A cluster has only one run at a time, so such a mask is a
/// leftover and not an operator's decision.
pub(super) async fn other_blocking_run(
    member: &Member,
    run: RunId,
) -> Result<Option<String>, Failure> {
    let by = platform_of(&member.service).blocking_run().await?;
    Ok(by.filter(|by| *by != run.to_string()))
}

/// Shortens a run ID that was read from a systemd drop-in or a mask file, for use in a message.
fn shorten_run_id(run: String) -> String {
    RunId::parse(&run).map_or(run, RunId::short)
}

/// Removes the masks and argument overrides that a run left on a running member. Returns a description of what was
/// removed.
pub(crate) async fn remove_run_leftovers(member: &Member) -> Result<Option<String>, Failure> {
    platform_of(&member.service).remove_run_leftovers().await
}

/// Allows the member to start again, and returns whether that changed anything. `masked` is whether the member was
/// masked when it was last read, and is trusted only for custom commands. systemd reports only what it has loaded, so a
/// unit that seems unmasked may have a start-blocking drop-in that takes effect at the next reload.
pub(super) async fn unmask(member: &Member, masked: Option<bool>) -> Result<bool, Failure> {
    platform_of(&member.service).unmask(member, masked).await
}

/// Whether an operator masked the member's systemd unit. Always false for other service managers.
pub(super) async fn is_manually_masked(member: &Member) -> Result<bool, Failure> {
    platform_of(&member.service).is_manually_masked().await
}

/// Replaces an operator's `systemctl mask` with quorate's start-blocking drop-in. The member still cannot start, but
/// systemd loads its unit again.
pub(super) async fn replace_mask_with_block(member: &Member, run: RunId) -> Result<(), Failure> {
    platform_of(&member.service).replace_mask_with_block(run).await
}

/// Restores an operator's `systemctl mask`. If `and_ours` names a run, that run's start-blocking drop-in is kept too.
pub(super) async fn restore_manual_mask(
    member: &Member,
    and_ours: Option<RunId>,
) -> Result<(), Failure> {
    platform_of(&member.service).restore_manual_mask(and_ours).await
}

/// Whether the member is blocked from starting; `None` if that cannot be determined.
pub(crate) async fn is_masked_or_blocked(
    service: &Service,
    limit: Duration,
) -> Result<Option<bool>, Failure> {
    platform_of(service).is_masked_or_blocked(limit).await
}

/// The service settings that affect a member's next start. Fields that the manager cannot report keep their defaults.
#[derive(Default)]
pub(super) struct ServiceStartSettings {
    /// Whether the member is blocked from starting, by quorate or an operator; `None` if that cannot be determined.
    pub(super) masked: Option<bool>,
    /// Whether an operator's mask keeps the service manager from loading the member's settings.
    pub(super) concealed: bool,
    /// Whether the manager has restarted the member after an exit, or is about to. A restart after the manager's own
    /// timeout does not count.
    pub(super) restarts: bool,
    /// The ID of an earlier run that masked the member and has not unmasked it.
    pub(super) left_by: Option<String>,
    /// Whether the unit is disabled at boot, which an operator may have done on purpose.
    pub(super) disabled: Option<bool>,
    /// A message if the member last exited with an error of its own.
    pub(super) failed: Option<String>,
    /// The error that etcd logged when it last exited, if its log can be read.
    pub(super) exit_error: Option<String>,
    /// Whether it was stopped cleanly, as by an operator.
    pub(super) stopped: bool,
    /// Why the member cannot or must not join a cluster.
    pub(super) unjoinable: Option<String>,
    /// The database quota in bytes.
    pub(super) quota: Option<i64>,
}

/// Reads the member's service settings. If `run` itself has masked the member, that is not reported in `left_by`.
pub(super) async fn read_start_settings(
    member: &Member,
    run: RunId,
) -> Result<ServiceStartSettings, Failure> {
    platform_of(&member.service).read_start_settings(member, run).await
}

/// The settings that every platform can report: whether the member is masked, and by which other run.
async fn read_mask_settings(member: &Member, run: RunId) -> Result<ServiceStartSettings, Failure> {
    let masked = is_masked_or_blocked(&member.service, STATUS_TIMEOUT).await?;
    let left_by = other_blocking_run(member, run).await?;
    Ok(ServiceStartSettings { masked, left_by, ..ServiceStartSettings::default() })
}

/// Whether systemd has just started this process to replace one that exited.
pub(super) async fn has_just_crashed(member: &Member, process: &Process) -> bool {
    process::age(process.pid).is_none_or(|age| age < EARLY_EXIT_WINDOW)
        && platform_of(&member.service).was_restarted().await.unwrap_or(false)
}

/// Whether a just-restarted process exits again soon, waiting to find out. One restart does not prove a crash loop,
/// because systemd also stops a member that waits too long for quorum.
pub(super) async fn exits_again_soon(member: &Member, process: &Process) -> Result<bool, Failure> {
    if !has_just_crashed(member, process).await {
        return Ok(false);
    }
    tokio::time::sleep(
        EARLY_EXIT_WINDOW.saturating_sub(process::age(process.pid).unwrap_or(EARLY_EXIT_WINDOW)),
    )
    .await;
    Ok(
        !matches!(query_service_manager(member, STATUS_TIMEOUT).await?, ReportedServiceState::Runs(now) if now.pid == process.pid),
    )
}

/// Why the service manager could not start the member now, if that is known.
pub(super) async fn start_obstacle(member: &Member) -> Option<String> {
    platform_of(&member.service).start_obstacle().await.ok().flatten()
}

/// Checks that a repair could manage the member's service, and fails with a remedy if not. Returns any caveats as a
/// message suffix.
pub(crate) async fn check_manageable(member: &Member, limit: Duration) -> Result<String, Failure> {
    platform_of(&member.service).check_manageable(member, limit).await
}

/// A message suffix that explains why the member is not running. Empty if the cause is unknown.
pub(super) async fn not_running_suffix(member: &Member) -> String {
    platform_of(&member.service).not_running_suffix().await.unwrap_or_default()
}

/// Sets the argument overrides for future starts, and returns whether that changed anything. Custom commands get them
/// with each start instead.
pub(super) async fn set_args(
    member: &Member,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    platform_of(&member.service).set_args(member, args).await
}

/// Creates the data directory, and the parent of a separate WAL directory, owned by the user of the systemd unit. An
/// existing directory is changed only if it is empty and is either a mount point or a data directory that root created.
pub(crate) async fn make_data_dir(member: &Member) -> Result<(), Failure> {
    platform_of(&member.service).make_data_dir(member).await
}

/// An operation on a member's service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceOperation {
    Start,
    Stop,
    Mask,
    Unmask,
    SetArgs,
    ResetArgs,
}

/// The equivalent shell command for an operation, for display. `None` if the operation does nothing.
pub(super) fn manual_command(member: &Member, verb: ServiceOperation) -> Option<String> {
    platform_of(&member.service).manual_command(verb)
}

/// Fails unless the member is down with no start pending, according to both its service manager and its database lock.
pub(crate) async fn ensure_stopped(member: &Member) -> Result<(), Failure> {
    /// How long to wait for the end of a start that another unit triggered. systemd briefly shows such a start as in
    /// progress even if quorate's start-blocking drop-in refuses it.
    const TRIGGERED_START_WAIT: Duration = Duration::from_secs(3);
    let (began, on_demand) = (Instant::now(), platform_of(&member.service).starts_on_demand());
    let how = loop {
        match state_ignoring_blocked_start(member).await? {
            ConfirmedServiceState::Down => return ensure_database_unused(member).await,
            ConfirmedServiceState::Changes
                if on_demand && began.elapsed() < TRIGGERED_START_WAIT =>
            {
                tokio::time::sleep(TRIGGERED_START_WAIT / 30).await;
            }
            ConfirmedServiceState::Changes => break "is starting or stopping".to_owned(),
            ConfirmedServiceState::Runs(process) => {
                break format!("is still running (process {})", process.pid);
            }
        }
    };
    let message = format!("{} {how}, so its data was not touched", member.name);
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// The fields that the journal records about a process before an action.
pub(super) fn process_journal_fields(
    process: Option<&Process>,
) -> impl Iterator<Item = (&'static str, Value)> {
    let pid = process.map(|process| ("pid", Value::Int(process.pid.into())));
    [("running", Value::Bool(process.is_some()))].into_iter().chain(pid)
}

/// Like `process_journal_fields`, but a member that is starting, stopping or waiting to restart counts as running.
pub(super) fn state_journal_fields(
    found: &ConfirmedServiceState,
) -> impl Iterator<Item = (&'static str, Value)> {
    let (is_up, pid) = match found {
        ConfirmedServiceState::Down => (false, None),
        ConfirmedServiceState::Changes => (true, None),
        ConfirmedServiceState::Runs(process) => {
            (true, Some(("pid", Value::Int(process.pid.into()))))
        }
    };
    [("running", Value::Bool(is_up))].into_iter().chain(pid)
}

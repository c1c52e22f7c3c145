//! `host.service.start` starts a member.
//!
//! A member without data may start only to join a cluster. Two empty members would form a second, empty, writable
//! cluster under the old ID.
//!
//! A member with data is refused if it ran, or would run, with `--force-new-cluster`. It would remove the other
//! members, and several such members would form several clusters.

use std::time::{Duration, Instant};

use super::{
    args::current_overrides,
    data::restored,
    fencing::{mask, stop::ENDED_BY_VALUES},
};
use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    host::{
        connections::close,
        process::{member_flags, stop_marker},
        service::{
            self, ConfirmedServiceState, EARLY_EXIT_WINDOW, POLL_INTERVAL, ReportedServiceState,
            START_STOP_TIMEOUT, STATUS_TIMEOUT, ServiceOperation, confirmed_state,
            ensure_database_unused, invisible_process_failure, platform_of, process_journal_fields,
            query_service_manager, running_process,
        },
        storage::{
            database,
            files::{self, run_blocking},
            mounts,
            paths::MemberRunPaths,
            wal,
        },
    },
};
use quorate_domain::{
    base::{
        id::{EtcdId, RunId},
        time::Time,
    },
    etcd::probe::evidence::{DataState, Process},
    inventory::{Member, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume, Role,
        },
        expr::{Type, Value},
    },
};

/// How long a process may take to appear after its start command ended.
const PROCESS_APPEAR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a process may take to appear while the service manager reports a start in progress. This allows time for
/// the service's dependencies to start first.
const PENDING_START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a stopping process to exit before starting the member. The rest of the step's timeout is enough
/// for the start command.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a process must stay alive to count as started. Bad arguments or a bad data directory make it exit within
/// this time.
const MIN_UPTIME: Duration = Duration::from_millis(300);

/// The tolerance when comparing a process's start time with the server's clock.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

pub(super) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.service.start",
        ChangeScope::Service,
        OnResume::Probe,
        "Starts the member with any argument overrides. Refuses to start a member without data unless it is \
         joining an existing cluster.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        optional_arg(
            "masked",
            ArgType::Word(&["refuse", "unmask"]),
            "How to treat a masked service: refuse (default) or unmask. Use unmask at a point of no return, \
             where a reboot between separate unmask and start steps could start the member. If the service \
             does not come up, it is masked again.",
        ),
        optional_arg(
            "disabled",
            ArgType::Word(&["start", "refuse"]),
            "How to treat a disabled unit: start (default) or refuse. Use refuse in case an operator has \
             disabled the unit since it was last checked.",
        ),
        optional_arg(
            "beside",
            ArgType::list(ArgType::Text),
            "The IDs of the other voters. The start is refused if the member's data lists none of them: the \
             member was forced into a new cluster and would make them exit.",
        ),
        optional_arg(
            "ended_by",
            ArgType::Word(ENDED_BY_VALUES),
            "The `ended_by` output of host.service.stop. After `crash`, the member is handed back to its \
             service manager and does not have to stay up. This does not apply to members started by custom \
             commands.",
        ),
    ])
    .with_output(Type::record([("pid", Type::Int), ("started_at", Type::Time)]))
    .undone_by("host.service.stop")
    .starts_member()
    .with_role(Role::Start);
    Action::new(spec, start_member)
        .with_before_state(read_before_state)
        .with_probe(probe_earlier_start)
        .with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let process = running_process(on.member()?, STATUS_TIMEOUT).await?;
    let log = match &process {
        Some(_) => None, // a running member's WAL changes while it is read
        // An unreadable WAL gets a value that matches no fingerprint. If this step is interrupted,
        // `probe_earlier_start` then cannot conclude that the member never ran.
        None => wal_fingerprint(&on.data_paths()?)
            .await
            .unwrap_or_else(|failure| Some(format!("unread: {}", failure.message))),
    };
    let log = log.map(|log| ("log", Value::str(log)));
    Ok(Value::map(process_journal_fields(process.as_ref()).chain(log)))
}

async fn start_member(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let started = if should_unmask(on) {
        Box::pin(unmask_and_start(on)).await
    } else {
        Box::pin(start(on)).await
    };
    match started {
        Err(failure) if failure.kind == ErrorKind::Tool => Err(with_disk_cause(on, failure).await),
        started => started,
    }
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let unmask =
        service::manual_command(member, ServiceOperation::Unmask).filter(|_| should_unmask(on));
    let start = service::manual_command(member, ServiceOperation::Start);
    unmask
        .into_iter()
        .chain(start.map(|typed| format!("{typed} [with any argument overrides]")))
        .collect()
}

/// Puts a full or read-only disk first in the message of a failed start.
async fn with_disk_cause(on: ActionContext<'_>, mut failure: Failure) -> Failure {
    let Ok(paths) = on.data_paths() else { return failure };
    let at = paths.data_dir.clone();
    let read = move |_: &_| Ok(mounts::unwritable_reason(&paths));
    if let Ok(Some(why)) = files::blocking_read_with_timeout(&at, STATUS_TIMEOUT, read).await {
        failure.message = format!("{why}. Fix that disk first. {}", failure.message);
    }
    failure
}

fn should_unmask(on: ActionContext<'_>) -> bool {
    on.call.text("masked") == Some("unmask")
}

/// Whether the member was already crash-looping when it was stopped. If so, the start succeeds even if the process
/// exits again. Always false for custom commands, where `ended_by: crash` only means that the stop command failed.
fn was_crash_looping(on: ActionContext<'_>) -> Result<bool, Failure> {
    let is_managed = platform_of(&on.member()?.service).reports_crashes();
    Ok(is_managed && on.call.text("ended_by") == Some("crash"))
}

fn crash_looping_output(changed: bool) -> CallSuccess {
    CallSuccess::new([], changed)
}

async fn wal_fingerprint(paths: &MemberRunPaths) -> Result<Option<String>, Failure> {
    let paths = paths.clone();
    run_blocking(move |stop| wal::fingerprint(&paths, stop)).await
}

/// Checks whether an earlier start took effect. A member that is down now may have served and then died with its host.
/// Only an unchanged WAL proves that it served no client.
async fn probe_earlier_start(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    let ran = before.get("running").and_then(Value::as_bool).unwrap_or(false);
    let name = &member.name;
    let need_not_stay = was_crash_looping(on)?;
    match if need_not_stay {
        confirmed_state(member, STATUS_TIMEOUT).await?
    } else {
        await_settled_state(member).await?
    } {
        ConfirmedServiceState::Runs(process)
            if stop_marker::was_asked_to_stop(&paths, process.pid).await? =>
        {
            return Ok(InterruptedCallStatus::Unknown(still_stopping_message(member, &process)));
        }
        ConfirmedServiceState::Runs(_) | ConfirmedServiceState::Changes if need_not_stay => {
            return Ok(InterruptedCallStatus::Done(crash_looping_output(!ran)));
        }
        ConfirmedServiceState::Runs(process) => {
            return Ok(if process_if_still_up(member, &process).await?.is_some() {
                InterruptedCallStatus::Done(start_output(&process, !ran))
            } else {
                InterruptedCallStatus::Unknown(early_exit_message(member).await)
            });
        }
        ConfirmedServiceState::Changes => {
            let message = format!("{name} is stuck starting or stopping");
            return Ok(InterruptedCallStatus::Unknown(message));
        }
        ConfirmedServiceState::Down => ensure_database_unused(member).await?,
    }
    if ran {
        let message = format!("{name} was running before this step and is not running now");
        return Ok(InterruptedCallStatus::Unknown(message));
    }
    let was = before.get("log").and_then(Value::as_str).map(str::to_owned);
    let now = wal_fingerprint(&paths).await?;
    // The file with the member's argument overrides is on the data volume. If it exists, the volume is mounted, so a
    // missing WAL is really missing.
    let args = current_overrides(&paths).await?;
    Ok(match (was, now) {
        (Some(was), Some(now)) if was == now => InterruptedCallStatus::not_done(format!(
            "the WAL of {name} is unchanged since before the start"
        )),
        (None, None) if args.is_some() => {
            InterruptedCallStatus::not_done(format!("{name} still has no WAL"))
        }
        (None, None) => InterruptedCallStatus::Unknown(format!(
            "{name} is not running and no WAL was found. The WAL may be on a volume that is not mounted"
        )),
        (Some(_), None) => InterruptedCallStatus::Unknown(format!(
            "{name} is not running and its WAL has disappeared. Check that its volume is mounted"
        )),
        (_, Some(_)) => InterruptedCallStatus::Unknown(format!(
            "{name} is not running, but its WAL has changed since before the start. It may have run and served clients"
        )),
    })
}

/// The member's state, after waiting a limited time for a start or stop in progress.
async fn await_settled_state(member: &Member) -> Result<ConfirmedServiceState, Failure> {
    let began = Instant::now();
    loop {
        let found = confirmed_state(member, STATUS_TIMEOUT).await?;
        if !matches!(found, ConfirmedServiceState::Changes)
            || began.elapsed() >= PENDING_START_TIMEOUT
        {
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the member list in the member's database has none of the other voters, whose IDs are in the `beside`
/// argument. That means that the member was forced into a new cluster.
async fn has_removed_other_voters(on: ActionContext<'_>) -> Result<bool, Failure> {
    let beside = on.call.args.get("beside").and_then(Value::as_list).into_iter().flatten();
    let beside: Vec<EtcdId> = beside.filter_map(|id| EtcdId::parse(id.as_str()?)).collect();
    if beside.is_empty() {
        return Ok(false);
    }
    let paths = on.data_paths()?;
    let listed = run_blocking(move |_| Ok(database::member_ids(&paths))).await?.unwrap_or_default();
    Ok(!listed.is_empty() && !listed.iter().any(|id| beside.contains(id)))
}

/// Refuses a member that ran, or would run, with `--force-new-cluster`. The flag is tolerated in the service's settings
/// if this run restored the member's data, because restored data lists no other members to remove.
async fn ensure_not_forcing_new_cluster(
    on: ActionContext<'_>,
    paths: &MemberRunPaths,
) -> Result<(), Failure> {
    let (member, at) = (on.member()?, paths.clone());
    let cause = if let Some(place) = last_known_force_source(on, paths).await? {
        format!("last ran with --force-new-cluster ({place})")
    } else if !run_blocking(move |_| restored::is_in_place(&at)).await?
        && let Some(place) = service::force_new_cluster_source(member).await?
    {
        format!("is configured with --force-new-cluster ({place})")
    } else {
        return Ok(());
    };
    let name = &member.name;
    let message = format!(
        "{name} {cause}. Starting with this flag would remove every other member and lose any writes that only they \
         hold. Remove the flag, then start {name} manually"
    );
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

/// Where `--force-new-cluster` was set when the member was last seen healthy. The caller may pass this as the argument
/// `forces`, with the fields `place` and `id`. Returns `None` if the data now belongs to another member ID.
async fn last_known_force_source<'a>(
    on: ActionContext<'a>,
    paths: &MemberRunPaths,
) -> Result<Option<&'a str>, Failure> {
    let Some(forces) = on.call.args.get("forces") else { return Ok(None) };
    let (text, log) = (|field: &str| forces.get(field).and_then(Value::as_str), paths.wal());
    let owner = run_blocking(move |_| Ok(wal::member_id(&log))).await?;
    let is_own = owner.is_none_or(|owner| text("id").and_then(EtcdId::parse) == Some(owner));
    Ok(is_own.then(|| text("place").unwrap_or_default()))
}

fn start_output(process: &Process, changed: bool) -> CallSuccess {
    let at = process.started_at.map(|at| ("started_at", Value::Time(at.0)));
    CallSuccess::new([("pid", Value::Int(process.pid.into()))].into_iter().chain(at), changed)
}

/// The message for a process that was asked to stop and is still running.
fn still_stopping_message(member: &Member, process: &Process) -> String {
    format!(
        "{} (process {}) was asked to stop but is still running. It cannot be started until it exits. Find out what is \
         blocking its shutdown",
        member.name, process.pid
    )
}

/// The member's process. If it was asked to stop, this first waits for it to exit.
async fn process_after_pending_stop(
    member: &Member,
    paths: &MemberRunPaths,
) -> Result<Option<Process>, Failure> {
    let Some(process) = running_process(member, STATUS_TIMEOUT).await? else { return Ok(None) };
    if !stop_marker::was_asked_to_stop(paths, process.pid).await? {
        return Ok(Some(process));
    }
    close::close_connections_during(member, process.pid, wait_for_stopping_process(member, paths))
        .await
}

async fn wait_for_stopping_process(
    member: &Member,
    paths: &MemberRunPaths,
) -> Result<Option<Process>, Failure> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        let Some(process) = running_process(member, STATUS_TIMEOUT).await? else { return Ok(None) };
        if !stop_marker::was_asked_to_stop(paths, process.pid).await? {
            return Ok(Some(process));
        }
        if Instant::now() >= deadline {
            let by = close::blocking_connections_suffix(member, process.pid).await;
            let message = format!("{}{by}", still_stopping_message(member, &process));
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a joining member was started by someone else: it predates this step and lacks the arguments for joining.
async fn was_started_externally(process: &Process, wanted_at: Time) -> Result<bool, Failure> {
    let ran_before = process.started_at.is_some_and(|at| at.after(CLOCK_TOLERANCE) < wanted_at);
    if !ran_before || process.argv.iter().any(|word| word.contains("existing")) {
        return Ok(false);
    }
    let own = process.clone();
    run_blocking(move |_| Ok(member_flags::joins_existing_cluster(&own) != Some(true))).await
}

/// Unmasks and starts the member, and masks it again if it does not come up. Otherwise a later reboot could start it
/// beside a cluster that was built in the meantime.
async fn unmask_and_start(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    mask::remove_any_mask(
        on,
        service::is_masked_or_blocked(&member.service, STATUS_TIMEOUT).await?,
    )
    .await?;
    let failure = match start(on).await {
        Ok(done) => return Ok(done),
        Err(failure) => failure,
    };
    let outcome = match mask_again(member, on.call.run).await {
        Ok(false) => return Err(failure),
        Ok(true) => format!(
            "The member was masked again, which does not cancel a start in progress. \
             `quorate resume {} --reason '…'` removes the mask",
            on.call.run.short()
        ),
        Err(why) => format!("The member could not be masked again: {}", why.message),
    };
    let message = format!("{}. {outcome}", failure.message.trim_end_matches('.'));
    Err(Failure { message, ..failure })
}

async fn mask_again(member: &Member, run: RunId) -> Result<bool, Failure> {
    let is_up = matches!(query_service_manager(member, STATUS_TIMEOUT).await?, ReportedServiceState::Runs(one) if process_if_still_up(member, &one).await?.is_some());
    // The kubelet ignores masks.
    if is_up || !platform_of(&member.service).enforces_masks() {
        return Ok(false);
    }
    service::mask(member, None, run).await
}

/// Refuses the start if an operator seems to have intervened: the service uses another data directory, its unit is
/// disabled (checked only with `disabled: refuse`), or its data lists none of the other voters, as after
/// `--force-new-cluster`.
async fn ensure_no_operator_override(on: ActionContext<'_>) -> Result<(), Failure> {
    let member = on.member()?;
    let why = if let Some(why) = service::data_dir_mismatch(member).await? {
        why
    } else if on.call.text("disabled") == Some("refuse")
        && service::read_start_settings(member, on.call.run).await?.disabled == Some(true)
    {
        "its unit is now disabled, possibly on purpose. If not, enable the unit with `systemctl enable`"
            .into()
    } else if has_removed_other_voters(on).await? {
        "its data lists none of the other voters, as happens after --force-new-cluster, so it would make them exit. \
         Find out who forced it, and keep it from starting. Move its data aside to have it replaced"
            .into()
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorKind::RefusedByGuard, format!("{} was not started: {why}", member.name)))
}

async fn start(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    let began = Instant::now();
    let process = process_after_pending_stop(member, &paths).await?;
    let args = current_overrides(&paths).await?.unwrap_or_default();
    let joins = args.get("initial-cluster-state").is_some_and(|state| state == "existing");
    if let Some(process) = process {
        if joins && was_started_externally(&process, on.call.started_at).await? {
            let message = format!(
                "{} (process {}) was started by someone else while this run was adding it. It was not configured to \
                 join, so it may have formed a separate cluster. Stop it and move its data aside",
                member.name, process.pid
            );
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
        let is_doubtful = on.call.text("ended_by") != Some("crash")
            && service::has_just_crashed(member, &process).await;
        if is_doubtful && process_if_still_up(member, &process).await?.is_none() {
            return Err(Failure::new(ErrorKind::Tool, early_exit_message(member).await));
        }
        if joins {
            ensure_started_as_joiner(member, &process).await?;
        }
        return Ok(start_output(&process, false));
    }
    ensure_database_unused(member).await?;
    ensure_no_operator_override(on).await?;
    let at = paths.clone();
    let data = run_blocking(move |_| files::data_state(&at)).await?;
    if data != DataState::Present && !joins {
        let message = format!(
            "{} has no data and initial-cluster-state=existing is not set, so starting it would form a new, empty \
             cluster. Add it to the cluster first",
            member.name
        );
        return Err(Failure::new(ErrorKind::Invalid, message));
    }
    if data == DataState::Present {
        ensure_not_forcing_new_cluster(on, &paths).await?;
    }
    let limit = START_STOP_TIMEOUT.saturating_sub(began.elapsed()).max(STATUS_TIMEOUT);
    let ordered = service::start(member, &args, limit).await;
    if was_crash_looping(on)? && ordered.is_ok() && !joins {
        return Ok(crash_looping_output(true));
    }
    let process = match ordered {
        Ok(()) => wait_for_process(member).await?,
        Err(failure) => process_despite_failed_start(member, failure).await?,
    };
    let process = await_stable_process(member, &process).await?;
    if joins {
        ensure_started_as_joiner(member, &process).await?;
    }
    Ok(start_output(&process, true))
}

/// Returns the member's process once it has stayed up. If `first` exits, as when a port is still in use, systemd's next
/// attempt is accepted instead. Fails if neither stays up.
async fn await_stable_process(member: &Member, first: &Process) -> Result<Process, Failure> {
    let mut found = process_if_still_up(member, first).await?;
    if found.is_none()
        && platform_of(&member.service).retries_failed_start()
        && let Ok(ConfirmedServiceState::Runs(next)) = await_settled_state(member).await
    {
        found = process_if_still_up(member, &next).await?;
    }
    match found {
        Some(process) => Ok(process),
        None => Err(Failure::new(ErrorKind::Tool, early_exit_message(member).await)),
    }
}

/// Waits briefly, or longer after a crash, and returns the process if it is still running. A process that is no longer
/// visible has exited, because `/proc` showed it a moment ago.
async fn process_if_still_up(
    member: &Member,
    process: &Process,
) -> Result<Option<Process>, Failure> {
    let has_crashed = service::has_just_crashed(member, process).await;
    tokio::time::sleep(if has_crashed { EARLY_EXIT_WINDOW } else { MIN_UPTIME }).await;
    Ok(match query_service_manager(member, STATUS_TIMEOUT).await? {
        ReportedServiceState::Runs(now) => Some(now).filter(|now| now.pid == process.pid),
        ReportedServiceState::Nothing
        | ReportedServiceState::Changes
        | ReportedServiceState::Unseen(_) => None,
    })
}

async fn early_exit_message(member: &Member) -> String {
    let why = service::not_running_suffix(member).await;
    format!("{} exited right after it started. Check its logs{why}", member.name)
}

/// Fails if a member without data started without the arguments for joining, or with `--force-new-cluster`. Two empty
/// members that bootstrap instead of joining would form a new, empty cluster.
async fn ensure_started_as_joiner(member: &Member, process: &Process) -> Result<(), Failure> {
    let own = process.clone();
    let (joins, forces) = run_blocking(move |_| {
        Ok((
            member_flags::joins_existing_cluster(&own),
            member_flags::with_force_source(own).forces,
        ))
    })
    .await?;
    if joins != Some(false) {
        let Some(why) = service::joiner::join_obstacle(member, None, forces) else { return Ok(()) };
        return Err(Failure::new(
            ErrorKind::Conflict,
            format!("{} cannot join: {why}", member.name),
        ));
    }
    let message = format!(
        "{} (process {}) has no data and started without the arguments for joining. Its start command must pass its \
         own arguments to etcd, after all others (see `service` and `args` in the inventory). Until it is stopped, it \
         may acknowledge writes that never reach the cluster, so check the data that is kept from it",
        member.name, process.pid
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// Returns the member's process even though its start command failed or timed out. A command that waits for readiness
/// blocks until there is quorum, although the member has started.
async fn process_despite_failed_start(
    member: &Member,
    failure: Failure,
) -> Result<Process, Failure> {
    if let Ok(ReportedServiceState::Runs(process)) =
        query_service_manager(member, STATUS_TIMEOUT).await
    {
        return Ok(process);
    }
    let late = failure.kind == ErrorKind::Timeout;
    let hint = " (a start command that waits for readiness blocks until there is quorum; with systemctl, use \
        --no-block)";
    let message = format!("{}{}", failure.message, if late { hint } else { "" });
    Err(Failure { message, ..failure })
}

async fn wait_for_process(member: &Member) -> Result<Process, Failure> {
    let began = Instant::now();
    loop {
        let state = query_service_manager(member, STATUS_TIMEOUT).await?;
        let max_wait = match state {
            ReportedServiceState::Runs(process) => return Ok(process),
            ReportedServiceState::Changes => PENDING_START_TIMEOUT,
            ReportedServiceState::Nothing | ReportedServiceState::Unseen(_) => {
                PROCESS_APPEAR_TIMEOUT
            }
        };
        if began.elapsed() >= max_wait {
            if let ReportedServiceState::Unseen(pid) = state {
                return Err(invisible_process_failure(member, "after the start", pid));
            }
            let message = format!(
                "{} was started, but no process appeared. Check its logs{}",
                member.name,
                service::not_running_suffix(member).await
            );
            return Err(Failure::new(ErrorKind::Tool, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

//! `host.service.stop` stops a member.
//!
//! The action succeeds only when the process is gone, whatever the stop command reports. It never sends SIGKILL;
//! `connections::close` handles clients that block the exit. A hung process gets no signal, because the signal would
//! stay pending until it resumes.

use std::time::{Duration, Instant};

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    host::{
        actions::manual_commands,
        connections::close,
        process::{self, stop_marker},
        service::{
            self, ConfirmedServiceState, POLL_INTERVAL, ReportedServiceState, STATUS_TIMEOUT,
            ServiceOperation, confirmed_state, ensure_database_unused, invisible_process_failure,
            query_service_manager, state_journal_fields,
        },
        storage::paths::MemberRunPaths,
    },
};
use quorate_domain::{
    etcd::probe::evidence::Process,
    inventory::{Member, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, InterruptedCallStatus,
            OnResume, Role,
        },
        expr::{Type, Value},
    },
};

/// How long a process may take to exit after its stop command has finished.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The values of the `ended_by` output.
pub(in crate::host::actions) const ENDED_BY_VALUES: &[&str] = &["term", "crash", "was_gone"];

pub(in crate::host::actions) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.service.stop",
        ChangeScope::Service,
        OnResume::Probe,
        "Stops the member with SIGTERM, never SIGKILL. Closes connections that block its shutdown and verifies \
         that its process has exited.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([("pid", Type::Int), ("ended_by", Type::Word(ENDED_BY_VALUES))]))
    .undone_by("host.service.start")
    .quiesces_member()
    .fences_member()
    // A second stop request is harmless.
    .safe_to_repeat()
    .with_timeout(Duration::from_secs(90))
    .with_role(Role::Stop);
    Action::new(spec, stop)
        .with_before_state(read_before_state)
        .with_probe(probe_effect)
        .with_commands(|on| manual_commands(on, ServiceOperation::Stop))
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    Ok(Value::map(state_journal_fields(&confirmed_state(on.member()?, STATUS_TIMEOUT).await?)))
}

async fn probe_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    probe_earlier_stop(on, before, EXIT_TIMEOUT).await
}

/// Checks whether an interrupted stop took effect. A process that is still running counts as not stopped only if it was
/// never signalled. A signalled one may still exit, and if the stop counted as not done, no rollback would start it
/// again.
pub(in crate::host::actions) async fn probe_earlier_stop(
    on: ActionContext<'_>,
    before: &Value,
    max_wait: Duration,
) -> Result<InterruptedCallStatus, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    let pid = before.get("pid").and_then(Value::as_int).and_then(|pid| u32::try_from(pid).ok());
    let ends = probe_result_if_running(member, &paths, max_wait);
    let there = match confirmed_state(member, STATUS_TIMEOUT).await? {
        ConfirmedServiceState::Down => None,
        ConfirmedServiceState::Changes => ends.await?,
        ConfirmedServiceState::Runs(process) => {
            close::close_connections_during(member, process.pid, ends).await?
        }
    };
    if let Some(there) = there {
        return Ok(there);
    }
    ensure_database_unused(member).await?;
    let ran = before.get("running").and_then(Value::as_bool).unwrap_or(false);
    Ok(InterruptedCallStatus::Done(stop_output(
        pid,
        if ran { pid.map_or("crash", |_| "term") } else { "was_gone" },
    )))
}

/// Waits up to `patience` for the member to go down after an interrupted stop. Returns `None` once it is down, or else
/// the status to report for that stop.
async fn probe_result_if_running(
    member: &Member,
    paths: &MemberRunPaths,
    max_wait: Duration,
) -> Result<Option<InterruptedCallStatus>, Failure> {
    let deadline = Instant::now() + max_wait;
    loop {
        let process = match confirmed_state(member, STATUS_TIMEOUT).await? {
            ConfirmedServiceState::Down => return Ok(None),
            ConfirmedServiceState::Changes => None,
            ConfirmedServiceState::Runs(process) => Some(process),
        };
        let name = &member.name;
        if let Some(process) = &process
            && !stop_marker::was_asked_to_stop(paths, process.pid).await?
        {
            return Ok(Some(InterruptedCallStatus::not_done(format!(
                "{name} runs as process {}",
                process.pid
            ))));
        }
        if Instant::now() >= deadline {
            let why = match process {
                Some(Process { pid, .. }) => format!(
                    "{name} (process {pid}) was asked to stop but is still running, and may yet exit. Find out what is \
                     blocking its shutdown{}",
                    close::blocking_connections_suffix(member, pid).await
                ),
                None => format!(
                    "{name} is stuck starting or stopping. Find out what its service is waiting for"
                ),
            };
            return Ok(Some(InterruptedCallStatus::Unknown(why)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn stop_output(pid: Option<u32>, ended_by: &'static str) -> CallSuccess {
    let pid = pid.map(|pid| ("pid", Value::Int(pid.into())));
    let fields = [("ended_by", Value::str(ended_by))].into_iter().chain(pid);
    CallSuccess::new(fields, ended_by != "was_gone")
}

async fn stop(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    let process = match confirmed_state(member, STATUS_TIMEOUT).await? {
        ConfirmedServiceState::Down => {
            ensure_database_unused(member).await?;
            return Ok(stop_output(None, "was_gone"));
        }
        ConfirmedServiceState::Changes => return stop_starting_member(member).await,
        ConfirmedServiceState::Runs(process) => process,
    };
    if let Some(why) = process::detect_hang(process.pid).await {
        let message = format!(
            "{} (process {}) is hung: {why}. No stop signal was sent, because a pending signal cannot be cancelled",
            member.name, process.pid
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    // A process that was already asked to stop may have released its database lock. The check that it is the member's
    // process relies on that lock, so skip it.
    if !stop_marker::was_asked_to_stop(&paths, process.pid).await? {
        service::ensure_member_process(member, &process).await?;
    }
    let has_crashed = service::has_just_crashed(member, &process).await;
    let done = close::close_connections_during(
        member,
        process.pid,
        stop_and_await_exit(member, &paths, &process),
    )
    .await?;
    Ok(if has_crashed { stop_output(Some(process.pid), "crash") } else { done })
}

/// Stops a member that is starting, or waiting to restart after a crash, and waits until it is down.
async fn stop_starting_member(member: &Member) -> Result<CallSuccess, Failure> {
    service::stop(member).await?;
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while !matches!(confirmed_state(member, STATUS_TIMEOUT).await?, ConfirmedServiceState::Down) {
        if Instant::now() >= deadline {
            let message = format!(
                "{} was about to start when it was asked to stop, and has not stayed down",
                member.name
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(stop_output(None, "crash"))
}

/// Requests the stop and waits for the process to exit.
async fn stop_and_await_exit(
    member: &Member,
    paths: &MemberRunPaths,
    process: &Process,
) -> Result<CallSuccess, Failure> {
    let was_told = stop_marker::was_asked_to_stop(paths, process.pid).await?;
    stop_marker::record(paths, service::pids_signalled_by_stop(member, process.pid).await?).await?;
    let ran = service::stop(member).await;
    if let Err(failure) = &ran
        && failure.kind != ErrorKind::Timeout
    {
        // The stop command never ran, so remove the record that the process was told to stop, unless an earlier stop
        // wrote it.
        if !was_told {
            stop_marker::remove_marker(paths).await?;
        }
        return Err(failure.clone());
    }
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        let state = query_service_manager(member, STATUS_TIMEOUT).await?;
        match &state {
            ReportedServiceState::Nothing => break,
            // The process was visible before the stop, so it has exited even if its pid is still reported.
            ReportedServiceState::Unseen(pid) if *pid == process.pid => break,
            ReportedServiceState::Changes
            | ReportedServiceState::Runs(_)
            | ReportedServiceState::Unseen(_) => {}
        }
        if Instant::now() >= deadline {
            let by = close::blocking_connections_suffix(member, process.pid).await;
            if let Err(failure) = &ran {
                let message = format!("{}{by}", failure.message);
                return Err(Failure { message, ..failure.clone() });
            }
            if let ReportedServiceState::Unseen(pid) = state {
                return Err(invisible_process_failure(member, "after the stop", pid));
            }
            let message = format!(
                "{} (process {}) is still running after its stop command. It was not killed, because SIGKILL can lose \
                 an acknowledged write. Find out what is blocking its shutdown{by}",
                member.name, process.pid
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let clean = ran.unwrap_or(false);
    Ok(stop_output(Some(process.pid), if clean { "term" } else { "crash" }))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::{missing_tools, mk_call, mk_cluster, run_action};

    /// The member was started manually: its database is locked, but its service manager knows no process. The stop must
    /// fail until the lock is released. Covers requirement E2 (tests/README.md).
    #[tokio::test]
    async fn unmanaged_process_fails_the_stop() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("status"), "").unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let snap = dir.path().join("m1/data/member/snap");
        fs::create_dir_all(&snap).unwrap();
        let database = fs::File::create(snap.join("db")).unwrap();
        database.lock().unwrap();
        let call = mk_call("host.service.stop", &[("member", Value::str("m1"))]);
        assert_eq!(run_action(&cluster, &call).await.unwrap_err().kind, ErrorKind::Conflict);
        drop(database);
        assert!(!run_action(&cluster, &call).await.unwrap().changed);
    }
}

//! `host.service.kill` kills a member that hangs and cannot be stopped.
//!
//! SIGKILL can lose a recently acknowledged entry. It is used only on a member that the repair does not need, and never
//! on one that is still making progress.

use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, Role},
        expr::{Type, Value},
    },
};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    host::{
        process,
        service::{
            POLL_INTERVAL, STATUS_TIMEOUT, ensure_member_process, process_journal_fields,
            running_process,
        },
        storage::files::run_blocking,
    },
};

/// How long to wait for a killed process to exit. It exits at once unless it is blocked on disk I/O.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(in crate::host::actions) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.service.kill",
        ChangeScope::Service,
        OnResume::Rerun,
        "Kills a hung member with SIGKILL. A member that is not hung is left for host.service.stop and \
         reported as `spared`.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([("spared", Type::Bool)]))
    .undone_by("host.service.start")
    .quiesces_member()
    .fences_member()
    .with_role(Role::Stop);
    Action::new(spec, kill)
        .with_before_state(read_before_state)
        .with_commands(commands)
        .with_command_condition("it is hung")
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    Ok(Value::map(process_journal_fields(
        running_process(on.member()?, STATUS_TIMEOUT).await?.as_ref(),
    )))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    vec![format!("kill -9 <process of {}>", member.name)]
}

async fn kill(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let done = |changed, spared| CallSuccess::new([("spared", Value::Bool(spared))], changed);
    let Some(found) = running_process(member, STATUS_TIMEOUT).await? else {
        return Ok(done(false, false));
    };
    let started = run_blocking(move |_| Ok(process::start_ticks(found.pid))).await?;
    let Some(why) = process::detect_hang(found.pid).await else { return Ok(done(false, true)) };
    ensure_member_process(member, &found).await?;
    process::signal_exact_process(found.pid, started, Signal::KILL)?;
    let deadline = Instant::now() + EXIT_TIMEOUT;
    // Compare pids, because the service manager may have started a new process at once.
    while running_process(member, STATUS_TIMEOUT).await?.is_some_and(|now| now.pid == found.pid) {
        if Instant::now() >= deadline {
            let message = format!(
                "{} (process {}) has not exited after SIGKILL ({why}). Its last write may still reach the disk. Power \
                 off its host",
                member.name, found.pid
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(done(true, false))
}

//! Manages a member through the custom commands in the inventory.

use std::{collections::BTreeMap, path::Path, time::Duration};

use async_trait::async_trait;

use super::{
    ReportedServiceState, START_STOP_TIMEOUT, STATUS_TIMEOUT, ServiceOperation, platform::Platform,
};
use crate::host::{
    process::{self, PidState, child::ChildLifetime, command::run},
    storage::files,
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    inventory::{Commands, Member},
    rules::action::{ErrorKind, Failure},
};

#[async_trait]
impl Platform for Commands {
    fn enforces_masks(&self) -> bool {
        true
    }

    fn reports_crashes(&self) -> bool {
        false
    }

    async fn query_status(
        &self,
        member: &Member,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        query_status(&member.name, self, limit).await
    }

    async fn start(
        &self,
        _member: &Member,
        args: &BTreeMap<String, String>,
        limit: Duration,
    ) -> Result<(), Failure> {
        let flags = args.iter().map(|(name, value)| format!("--{name}={value}"));
        start(self, flags.collect(), limit).await
    }

    async fn stop(&self, _member: &Member) -> Result<bool, Failure> {
        stop(self).await
    }

    async fn set_args(
        &self,
        _member: &Member,
        _args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        Ok(false)
    }

    async fn mask(
        &self,
        _member: &Member,
        masked: Option<bool>,
        _run: RunId,
    ) -> Result<bool, Failure> {
        if masked == Some(true) { Ok(false) } else { mask(self.mask.as_ref()).await }
    }

    async fn unmask(&self, _member: &Member, masked: Option<bool>) -> Result<bool, Failure> {
        if masked == Some(false) { Ok(false) } else { mask(self.unmask.as_ref()).await }
    }

    async fn is_masked_or_blocked(&self, limit: Duration) -> Result<Option<bool>, Failure> {
        is_masked(self, limit).await
    }

    async fn is_blocked(&self) -> Result<bool, Failure> {
        Ok(is_masked(self, STATUS_TIMEOUT).await? == Some(true))
    }

    fn manual_command(&self, verb: ServiceOperation) -> Option<String> {
        let argv = match verb {
            ServiceOperation::Start => Some(&self.start),
            ServiceOperation::Stop => Some(&self.stop),
            ServiceOperation::Mask => self.mask.as_ref(),
            ServiceOperation::Unmask => self.unmask.as_ref(),
            ServiceOperation::SetArgs | ServiceOperation::ResetArgs => None,
        };
        argv.map(|argv| process::command::format_shell_command(argv))
    }

    fn pid_source(&self, name: &MemberName) -> (String, &'static str) {
        (
            format!("the status command of {name}"),
            " If the process has exited (a stale pid file), make the command print nothing in that case.",
        )
    }

    fn foreign_process_message(&self, name: &MemberName, pid: u32) -> String {
        format!(
            "the status command of {name} prints process {pid}, which does not use the data of {name}. The pid file \
             may be stale. Make the command print nothing when etcd is not running"
        )
    }

    fn hidden_process_message(&self, name: &MemberName) -> String {
        format!(
            "the status command of {name} shows no process, but a process holds the lock on its database. The member \
             is running but hidden from quorate (another pid namespace, as in a container, or /proc mounted with \
             hidepid). Run quorate where the process is visible"
        )
    }
}

/// Runs the `status` command once.
async fn query_status(
    name: &MemberName,
    commands: &Commands,
    limit: Duration,
) -> Result<ReportedServiceState, Failure> {
    let argv = &commands.status;
    let ran = run(argv, ChildLifetime::Read, limit).await?.require_success(argv)?;
    let word = ran.stdout.trim();
    if word.is_empty() {
        return Ok(ReportedServiceState::Nothing);
    }
    if let Ok(pid) = word.parse() {
        if pid == 0 {
            return Ok(ReportedServiceState::Nothing); // systemd prints 0 if there is no main process
        }
        // Use a timeout, because reading a hung process's arguments can block.
        let at = Path::new("/proc").join(word);
        return Ok(
            match files::blocking_read_with_timeout(&at, limit, move |_| {
                Ok(process::pid_state(pid))
            })
            .await?
            {
                PidState::Runs(process) => ReportedServiceState::Runs(process),
                PidState::Ended => ReportedServiceState::Nothing,
                PidState::Nothing => ReportedServiceState::Unseen(pid),
            },
        );
    }
    let message = format!(
        "the status command of {name} printed {:?}; expected a pid or no output",
        truncate_word(word)
    );
    Err(Failure::new(ErrorKind::Tool, message))
}

fn truncate_word(word: &str) -> String {
    word.chars().take(60).collect()
}

/// Runs the `start` command with these arguments appended.
async fn start(commands: &Commands, flags: Vec<String>, limit: Duration) -> Result<(), Failure> {
    let argv: Vec<String> = commands.start.iter().cloned().chain(flags).collect();
    run(&argv, ChildLifetime::Command, limit).await?.require_success(&argv).map(drop)
}

/// Runs the `stop` command; whether it succeeded.
async fn stop(commands: &Commands) -> Result<bool, Failure> {
    Ok(run(&commands.stop, ChildLifetime::Command, START_STOP_TIMEOUT).await?.code == Some(0))
}

/// Runs the `mask` or `unmask` command. Returns false if none is configured.
async fn mask(argv: Option<&Vec<String>>) -> Result<bool, Failure> {
    let Some(argv) = argv else { return Ok(false) };
    run(argv, ChildLifetime::Command, START_STOP_TIMEOUT).await?.require_success(argv).map(|_| true)
}

/// Whether the member is masked; `None` without an `is_masked` command.
async fn is_masked(commands: &Commands, limit: Duration) -> Result<Option<bool>, Failure> {
    let Some(argv) = &commands.is_masked else { return Ok(None) };
    let ran = run(argv, ChildLifetime::Read, limit).await?;
    match ran.code {
        Some(0) => Ok(Some(true)),
        Some(1) => Ok(Some(false)),
        _ => ran.require_success(argv).map(|_| None),
    }
}

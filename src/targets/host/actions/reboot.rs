//! `host.reboot` reboots a host through its agent, and waits for a new boot ID.
//!
//! The action runs in the server, because the agent ends with the reboot. The request names the boot that it is meant
//! for, so repeating it never reboots the host twice.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use crate::{
    clock::now,
    dispatch::{
        action::{Action, ActionContext, required_arg},
        deadline,
    },
    host::{
        identity::{own_boot_id, parse_id, read_boot_id},
        process::{child::ChildLifetime, command::run},
        remote::{self, Access, AgentRequestError, HostRequest, Requirement},
        service::{STATUS_TIMEOUT, systemd::systemctl},
    },
};
use quorate_domain::{
    base::{
        id::{HostName, MemberName},
        text,
    },
    inventory::Cluster,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, Role,
        },
        expr::{Type, Value},
    },
};

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);
/// The timeout of one request to the agent, and of connecting for it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long before the deadline the last reboot request is sent. One that the deadline cut off would count as still
/// running, and prevent the rollback.
const RESEND_MARGIN: Duration = Duration::from_mins(1);
/// How long before the deadline to stop waiting, so that the failure gives the real cause.
const DEADLINE_MARGIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.reboot",
        ChangeScope::Service,
        OnResume::Rerun,
        "Reboots a host through its agent, and waits until it answers with a new boot ID. If the host has an \
         `agent.yaml`, that must set `reboot: true`.",
    )
    .with_args(vec![required_arg("host", ArgType::Host, "The host.")])
    .with_output(Type::record([("at", Type::Time), ("boot_id", Type::Str)]))
    .with_timeout(DEFAULT_TIMEOUT)
    .with_role(Role::Reboot)
    .disrupts_node()
    .affects_only_stateless_service();
    Action::new(spec, reboot_host).with_before_state(read_before_state).with_commands(|on| {
        vec![format!("systemctl reboot [on {}]", on.call.text("host").unwrap_or("<host>"))]
    })
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let boot = read_boot_id(on.cluster, remote_host(on)?, REQUEST_TIMEOUT).await?;
    Ok(Value::map([("boot_id", Value::str(boot.to_string()))]))
}

async fn reboot_host(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let host = remote_host(on)?;
    let old = before.get("boot_id").and_then(Value::as_str).and_then(parse_id);
    let old = old.ok_or_else(|| refusal("its boot ID was not recorded"))?;
    let left = deadline::effect_time_remaining().unwrap_or(DEFAULT_TIMEOUT);
    let until = Instant::now() + left.saturating_sub(DEADLINE_MARGIN);
    request_reboot(on.cluster, host, old, until).await?;
    let new = wait_for_new_boot(on.cluster, host, old, until).await?;
    let at = Value::Time(now().0);
    Ok(CallSuccess::new([("at", at), ("boot_id", Value::str(new.to_string()))], true))
}

/// The host that the call names, unless it is this machine.
fn remote_host(on: ActionContext<'_>) -> Result<&HostName, Failure> {
    let host = on.host()?;
    let transport = remote::remote_transport(on.cluster, host);
    transport.map(|_| host).ok_or_else(|| refusal("quorate runs on it"))
}

fn refusal(why: &str) -> Failure {
    let message = format!("the host was not rebooted, because {why}");
    Failure::new(ErrorKind::RefusedByGuard, message).before_any_change()
}

/// Sends the reboot request until the agent answers it or little time is left. Fails only if the agent rejects it. A
/// host that does not answer may already be rebooting, for this attempt or for one before a restart of quorate.
async fn request_reboot(
    cluster: &Cluster,
    host: &HostName,
    expected_boot: Uuid,
    until: Instant,
) -> Result<(), Failure> {
    let request = RebootRequest { expected_boot, server_boot: own_boot_id() };
    loop {
        match remote::send(cluster, host, &request, REQUEST_TIMEOUT).await {
            Ok(()) => return Ok(()),
            Err(AgentRequestError::Failed(failure)) if !failure.may_be_transient() => {
                return Err(failure);
            }
            Err(unanswered) => {
                let error = unanswered.into_failure();
                tracing::debug!(%host, %error, "the reboot request was not confirmed");
            }
        }
        if Instant::now() + RESEND_MARGIN >= until {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls the host until its boot ID differs from `old`, and returns the new one.
async fn wait_for_new_boot(
    cluster: &Cluster,
    host: &HostName,
    old: Uuid,
    until: Instant,
) -> Result<Uuid, Failure> {
    let mut last_seen = "It did not answer.".to_owned();
    let poll = async {
        loop {
            last_seen = match read_boot_id(cluster, host, REQUEST_TIMEOUT).await {
                Ok(boot) if boot != old => return boot,
                Ok(_) => "It still has its old boot ID.".to_owned(),
                Err(failure) => format!("Last error: {}", text::sentence(&failure.message)),
            };
            sleep(POLL_INTERVAL).await;
        }
    };
    let result = timeout_at(until, poll).await;
    result.map_err(|_| {
        let message =
            format!("{host} did not complete a reboot in time. {last_seen} Check its console");
        Failure::new(ErrorKind::Timeout, message)
    })
}

/// The agent request that starts a reboot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RebootRequest {
    /// The boot that is to be ended.
    expected_boot: Uuid,
    /// The boot ID of the server's machine.
    server_boot: Option<Uuid>,
}

impl RebootRequest {
    /// Whether the machine with this boot ID still has to reboot. Fails unless it is known not to be the server's
    /// machine. A container has the boot ID of the machine that it runs on.
    fn is_reboot_due(&self, boot: Option<Uuid>) -> Result<bool, Failure> {
        match boot.zip(self.server_boot) {
            None => Err(refusal("a boot ID cannot be read, so it may be quorate's own machine")),
            Some((boot, server)) if boot == server => Err(refusal("quorate runs on it")),
            Some((boot, _)) => Ok(boot == self.expected_boot),
        }
    }
}

impl HostRequest for RebootRequest {
    const NAME: &'static str = "reboot";
    const HAS_SIDE_EFFECTS: bool = true;
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = ();

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    fn access(&self) -> Access {
        Access::Reboot
    }

    async fn execute_locally(self, _: &Cluster, _: Duration) -> Result<(), Failure> {
        if !self.is_reboot_due(own_boot_id())? {
            return Ok(());
        }
        // `--no-block` only queues the reboot, so that the answer leaves before the shutdown ends the connection.
        let Err(failure) = systemctl(&["reboot", "--no-block"], STATUS_TIMEOUT).await else {
            return Ok(());
        };
        // A shutdown that has begun can reject the command, or kill it.
        if is_shutting_down().await { Ok(()) } else { Err(failure) }
    }
}

async fn is_shutting_down() -> bool {
    let argv = ["systemctl", "is-system-running"].map(str::to_owned);
    let ran = run(&argv, ChildLifetime::Read, STATUS_TIMEOUT).await;
    ran.is_ok_and(|ran| ran.stdout.trim() == "stopping")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Uuid = Uuid::from_u128(1);
    const NEW: Uuid = Uuid::from_u128(2);
    const SERVER: Uuid = Uuid::from_u128(3);

    fn decide(boot: Option<Uuid>, server_boot: Option<Uuid>) -> Result<bool, ErrorKind> {
        let request = RebootRequest { expected_boot: OLD, server_boot };
        request.is_reboot_due(boot).map_err(|failure| failure.kind)
    }

    #[test]
    fn only_expected_boot_is_ended() {
        assert_eq!(decide(Some(OLD), Some(SERVER)), Ok(true));
        assert_eq!(decide(Some(NEW), Some(SERVER)), Ok(false));
    }

    #[test]
    fn server_machine_is_never_rebooted() {
        for (boot, server) in
            [(Some(OLD), Some(OLD)), (Some(OLD), None), (None, Some(SERVER)), (None, None)]
        {
            assert_eq!(decide(boot, server), Err(ErrorKind::RefusedByGuard), "{boot:?} {server:?}");
        }
    }
}

//! `host.logs` reads the end of a host's kernel log and of its kubelet's journal.

use std::time::Duration;

use futures::future::try_join;
use serde::{Deserialize, Serialize};

use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    host::{
        node::{find_host_service, unit},
        remote::{self, Access, HostRequest, Requirement},
        service::STATUS_TIMEOUT,
    },
};
use quorate_domain::{
    base::id::{HostName, MemberName},
    host::KUBELET,
    inventory::{Cluster, HostService},
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, Failure},
        expr::{Type, Value},
    },
};

/// The most lines kept of each log.
const LINES_MAX: usize = 50;
/// The most bytes kept of each log, because the output is stored with the run.
const BYTES_MAX: usize = 8 * 1024;
/// The timeout of the request to the agent. It exceeds that of `journalctl`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.logs",
        "Reads the last 50 lines of a host's kernel log and of its kubelet's journal, at most 8 KiB of each.",
    )
    .with_args(vec![required_arg("host", ArgType::Host, "The host.")])
    .with_output(Type::record([("kernel", Type::Str), ("kubelet", Type::Str)]));
    Action::new(spec, read_system_logs)
}

async fn read_system_logs(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let host = on.host()?;
    let request = SystemLogsRequest(host.clone());
    let SystemLogs { kernel, kubelet } =
        remote::request_on_host(on.cluster, host, request, REQUEST_TIMEOUT).await?;
    let fields = [
        ("kernel", Value::str(last_bytes(&kernel))),
        ("kubelet", Value::str(last_bytes(&kubelet))),
    ];
    Ok(CallSuccess::new(fields, false))
}

/// The agent request for a host's logs. It is separate from the action so that an `agent.yaml` need not allow etcd's
/// paths and tools for it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SystemLogsRequest(HostName);

/// The last lines of a host's logs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SystemLogs {
    kernel: String,
    /// Empty if the host has no kubelet unit, or its `agent.yaml` does not allow that unit.
    kubelet: String,
}

impl HostRequest for SystemLogsRequest {
    const NAME: &'static str = "system_logs";
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = SystemLogs;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    fn access(&self) -> Access {
        Access::Nothing
    }

    async fn execute_locally(self, cluster: &Cluster, _: Duration) -> Result<SystemLogs, Failure> {
        let kubelet = async {
            match find_host_service(cluster, &self.0, KUBELET) {
                Ok(HostService::Unit(name)) => read_log(&format!("--unit={name}")).await,
                Ok(HostService::Pod(_)) | Err(_) => Ok(String::new()),
            }
        };
        let (kernel, kubelet) = try_join(read_log("--dmesg"), kubelet).await?;
        Ok(SystemLogs { kernel, kubelet })
    }
}

async fn read_log(filter: &str) -> Result<String, Failure> {
    unit::read_journal(filter, LINES_MAX, "short-iso", STATUS_TIMEOUT).await
}

/// The end of a text, at most `BYTES_MAX` long.
fn last_bytes(text: &str) -> &str {
    (text.len().saturating_sub(BYTES_MAX)..text.len())
        .find_map(|start| text.get(start..))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_log_keeps_its_end() {
        assert_eq!((last_bytes(""), last_bytes("a\nb\n")), ("", "a\nb\n"));
        let log = format!("{}end", "é".repeat(BYTES_MAX));
        let kept = last_bytes(&log);
        assert_eq!(kept.len(), BYTES_MAX - 1, "a character is not split");
        assert!(kept.ends_with("end"));
    }
}

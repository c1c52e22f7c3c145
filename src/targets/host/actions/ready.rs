//! `host.service.await_ready` waits for a host service, as seen from its own host.
//!
//! Unlike the variable `api`, it needs no kubeconfig, so it works while quorate's Kubernetes credentials are expired.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::restart::service_args;
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output},
    host::{
        node::{self, look::probe_service},
        service::STATUS_TIMEOUT,
    },
};
use quorate_domain::{
    host::{API_SERVER, evidence::ServiceObservation},
    rules::action::{ActionSpec, CallSuccess, ErrorKind, Failure},
};

/// How long one process must stay ready. One that cannot load its certificate exits sooner.
const STABLE_TIME: Duration = Duration::from_secs(5);
/// How long a service has to become ready. A static pod's own probes allow as much.
const READY_TIMEOUT: Duration = Duration::from_mins(4);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.service.await_ready",
        "Waits up to four minutes until a host service keeps running and, if it is the API server, passes \
         its readiness checks. It needs no Kubernetes credentials.",
    )
    .with_args(service_args())
    .with_timeout(Duration::from_mins(5));
    Action::new(spec, await_ready).on_host().optional_for_agents()
}

async fn await_ready(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (host, name) = (on.host()?, on.call.text("service").unwrap_or_default());
    let service = node::find_host_service(on.cluster, host, name)?;
    let began = Instant::now();
    let (mut last_pid, mut since) = (None, began);
    loop {
        let (seen, _) = probe_service(name, service, STATUS_TIMEOUT).await?;
        let pid = ready_pid(name, &seen);
        if pid != last_pid {
            (last_pid, since) = (pid, Instant::now());
        } else if pid.is_some() && since.elapsed() >= STABLE_TIME {
            return Ok(done_without_output(false));
        }
        if began.elapsed() >= READY_TIMEOUT {
            let log = seen.log_lines.last().map_or("nothing", String::as_str);
            let message = format!("{name} on {host} did not become ready. It last logged: {log}");
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// The service's process, if it is ready.
fn ready_pid(name: &str, seen: &ServiceObservation) -> Option<u32> {
    let passes =
        seen.readiness.as_ref().map_or(name != API_SERVER, |answer| answer.failing.is_empty());
    seen.process.filter(|_| passes).map(|process| process.pid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::{api_server::evidence::Readiness, host::evidence::MainProcess};

    #[test]
    fn api_server_must_pass_its_checks() {
        let process = Some(MainProcess { pid: 7, began: None });
        let mut seen = ServiceObservation { process, ..ServiceObservation::default() };
        assert_eq!((ready_pid("scheduler", &seen), ready_pid(API_SERVER, &seen)), (Some(7), None));
        seen.readiness = Some(Readiness { failing: vec!["etcd".into()] });
        assert_eq!(ready_pid(API_SERVER, &seen), None);
        seen.readiness = Some(Readiness { failing: Vec::new() });
        assert_eq!(ready_pid(API_SERVER, &seen), Some(7));
    }
}

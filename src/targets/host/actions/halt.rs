//! `host.service.halt` stops a host service other than etcd. It stays down until it is started again.

use std::time::Duration;

use super::restart::{ensure_unit_affects_no_member, service_args, unit_of};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output},
    host::{
        node::unit,
        service::{POLL_INTERVAL, STATUS_TIMEOUT, systemd::systemctl},
    },
};
use quorate_domain::rules::action::{ActionSpec, CallSuccess, ChangeScope, Failure, OnResume};

pub(super) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.service.halt",
        ChangeScope::Service,
        OnResume::Rerun,
        "Stops a systemd unit other than etcd and waits for its process to exit.",
    )
    .with_args(service_args())
    .with_timeout(Duration::from_mins(2))
    .affects_only_stateless_service();
    Action::new(spec, halt_service).on_host().with_commands(commands)
}

async fn halt_service(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (name, mut changed) = (unit_of(on)?, false);
    loop {
        let properties = unit::unit_properties(name, STATUS_TIMEOUT).await?;
        let rests = matches!(properties.get("ActiveState"), "inactive" | "failed");
        if rests && !properties.has_job() {
            return Ok(done_without_output(changed));
        }
        if !changed {
            ensure_unit_affects_no_member(on, &properties).await?;
            systemctl(&["stop", "--no-block", "--", name], STATUS_TIMEOUT).await?;
            changed = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let host = on.call.text("host").unwrap_or("<host>");
    vec![format!("systemctl stop {} [on {host}]", unit_of(on).unwrap_or("<unit>"))]
}

//! `host.service.restart` restarts a host service other than etcd.
//!
//! systemd reports success before the restart has happened, so the action waits for a new main process that stays
//! alive. It also starts a stopped service: a kubelet that exits with 0 stays down under `Restart=on-failure`.

use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    host::{
        node::{
            self, api_server, pod,
            unit::{self, ProcessIdentity},
        },
        service::{self, STATUS_TIMEOUT, systemd::UnitProperties},
    },
};
use quorate_domain::{
    base::id::HostName,
    host::{API_SERVER, KUBELET, evidence::ServiceOffReason},
    inventory::{HostService, Member, Service},
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume, int_value,
        },
        expr::{Type, Value},
    },
};

/// The arguments that name a service.
pub(super) fn service_args() -> Vec<ArgSpec> {
    let help = "The service's name in the inventory: kubelet, runtime, api_server or a key of the host's `services`.";
    vec![
        required_arg("host", ArgType::Host, "The host."),
        required_arg("service", ArgType::Text, help),
    ]
}

pub(super) fn action() -> Action {
    let spec = ActionSpec::new(
        "host.service.restart",
        ChangeScope::Service,
        OnResume::Probe,
        "Restarts a host service other than etcd, or starts it if it is down, and checks that a new process is \
         running. Refuses a unit that is masked, or that is down and disabled.",
    )
    .with_args(service_args())
    .with_output(Type::record([("pid", Type::Int), ("at", Type::Time)]))
    .with_timeout(std::time::Duration::from_mins(3))
    .affects_only_stateless_service();
    Action::new(spec, restart_service)
        .with_before_state(read_before_state)
        .with_probe(probe_effect)
        .on_host()
        .with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let properties = unit::unit_properties(unit_of(on)?, STATUS_TIMEOUT).await?;
    Ok(process_identity_value(unit::main(&properties, STATUS_TIMEOUT).await?))
}

async fn restart_service(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let name = unit_of(on)?;
    let properties = unit::unit_properties(name, STATUS_TIMEOUT).await?;
    let old = unit::main(&properties, STATUS_TIMEOUT).await?;
    ensure_unit_enabled(on.host()?, &properties, old)?;
    ensure_unit_affects_no_member(on, &properties).await?;
    if old.is_some() {
        ensure_kubelet_restart_safe(on).await?;
    }
    Ok(restart_output(on, unit::restart(name, old).await?))
}

async fn probe_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let name = unit_of(on)?;
    let properties = unit::unit_properties(name, STATUS_TIMEOUT).await?;
    let now = unit::main(&properties, STATUS_TIMEOUT).await?;
    Ok(match now {
        Some(now) if process_identity_value(Some(now)) != *before => {
            InterruptedCallStatus::Done(restart_output(on, now))
        }
        Some(now) if !properties.has_job() => InterruptedCallStatus::not_done(format!(
            "{name} is still running as process {}",
            now.pid
        )),
        // Starting the unit again is harmless, whatever happened to the interrupted restart.
        None if properties.get("ActiveState") != "activating" => {
            InterruptedCallStatus::not_done(format!("{name} is not running"))
        }
        Some(_) | None => {
            InterruptedCallStatus::Unknown(format!("systemd is still starting or stopping {name}"))
        }
    })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let host = on.call.text("host").unwrap_or("<host>");
    let unit = unit_of(on).unwrap_or_else(|_| on.call.text("service").unwrap_or("<service>"));
    vec![format!("systemctl restart {unit} [on {host}]")]
}

fn process_identity_value(main: Option<ProcessIdentity>) -> Value {
    let fields = main.map(|main| [("pid", int_value(main.pid)), ("ticks", int_value(main.ticks))]);
    Value::map(fields.into_iter().flatten())
}

/// The action's result. `at` is the time of the request, by the server's clock.
fn restart_output(on: ActionContext<'_>, new: ProcessIdentity) -> CallSuccess {
    let output = [("pid", Value::Int(new.pid.into())), ("at", Value::Time(on.call.started_at.0))];
    CallSuccess::new(output, true)
}

/// The service that a call names.
fn service_of(on: ActionContext<'_>) -> Result<&HostService, Failure> {
    node::find_host_service(on.cluster, on.host()?, on.call.text("service").unwrap_or_default())
}

pub(super) fn unit_of(on: ActionContext<'_>) -> Result<&str, Failure> {
    match service_of(on)? {
        HostService::Unit(name) => Ok(name),
        HostService::Pod(manifest) => {
            let message = format!(
                "{} is a static pod, which the kubelet manages. To restart it, use host.static_pod.move_out and then \
                 host.static_pod.move_in",
                manifest.display()
            );
            Err(Failure::new(ErrorKind::Invalid, message))
        }
    }
}

/// Refuses a unit that an operator turned off. A disabled unit that is running counts as in use.
fn ensure_unit_enabled(
    host: &HostName,
    properties: &UnitProperties,
    old: Option<ProcessIdentity>,
) -> Result<(), Failure> {
    let id = properties.id();
    let (is, undo) = match unit::masked_or_disabled(properties) {
        Some(ServiceOffReason::Masked) => ("masked", "unmask"),
        Some(ServiceOffReason::Disabled) if old.is_none() => ("down and disabled", "enable"),
        Some(ServiceOffReason::Disabled | ServiceOffReason::NoManifest) | None => return Ok(()),
    };
    let message = format!(
        "{id} on {host} is {is}, so quorate assumes that it was turned off on purpose. If not, run `systemctl {undo} \
         {id}` on {host}"
    );
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

/// Refuses a unit that runs an etcd member or would start or restart one. Members have their own safety checks, which
/// an alias or a dependency must not bypass.
pub(super) async fn ensure_unit_affects_no_member(
    on: ActionContext<'_>,
    properties: &UnitProperties,
) -> Result<(), Failure> {
    let host = on.host()?;
    for member in on.cluster.etcd.members.iter().filter(|member| member.host == *host) {
        if unit_runs_member(member, properties).await {
            let message = format!(
                "{} runs etcd member {}. It can be restarted only as a member, not as a service of {host}",
                properties.id(),
                member.name
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
        let Service::Systemd(own) = &member.service else { continue };
        if unit::unit_properties(&own.name, STATUS_TIMEOUT)
            .await
            .is_ok_and(|own| properties.restart_affects(&own))
        {
            let message = format!(
                "restarting {} would also start or restart {} (etcd member {}) and bypass the safety checks for \
                 members. If that member is down, repair it first. Otherwise, remove the dependency between the units",
                properties.id(),
                own.name,
                member.name
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
    }
    Ok(())
}

async fn unit_runs_member(member: &Member, properties: &UnitProperties) -> bool {
    match &member.service {
        Service::Systemd(own) => {
            let own = unit::unit_properties(&own.name, STATUS_TIMEOUT).await;
            own.is_ok_and(|own| own.id() == properties.id())
        }
        Service::Command(_)
        | Service::StaticPod(_)
        | Service::StatefulSet(_)
        | Service::External => {
            let process = service::running_process(member, STATUS_TIMEOUT).await.ok().flatten();
            let own = properties.cgroup_pids(STATUS_TIMEOUT).await.unwrap_or_default();
            process.is_some_and(|process| own.contains(&process.pid))
        }
    }
}

/// Refuses to restart a kubelet while the API server on its host is down. A restarted kubelet neither stops nor
/// restarts static pods until it reaches an API server (kubernetes#105543).
async fn ensure_kubelet_restart_safe(on: ActionContext<'_>) -> Result<(), Failure> {
    let host = on.host()?;
    if on.call.text("service") != Some(KUBELET) {
        return Ok(());
    }
    let Ok(HostService::Pod(manifest)) = node::find_host_service(on.cluster, host, API_SERVER)
    else {
        return Ok(());
    };
    let process = pod::find_pod_process(manifest).await?;
    let answer = match &process {
        Some(process) => api_server::probe_readiness(process).await,
        None => None,
    };
    if answer.is_some() {
        return Ok(());
    }
    let message = format!(
        "the API server on {host} is down, and a kubelet that is restarted now would not start or stop its static \
         pods. Fix the API server first"
    );
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::testing::{missing_tools, mk_call, mk_cluster, run_action};
    use quorate_domain::inventory::{Cluster, Host, Transport};

    fn sample_cluster() -> Cluster {
        let mut cluster = mk_cluster(Path::new("/x"), &[1, 2, 3], missing_tools());
        let mut host = Host::with_transport(Transport::Local);
        let pod = HostService::Pod("/m/kube-apiserver.yaml".into());
        host.services.insert(API_SERVER.into(), pod);
        cluster.hosts.insert("h1".into(), host);
        cluster
    }

    /// Covers requirements C15, C(l) (tests/README.md).
    #[tokio::test]
    async fn only_inventory_services_are_accepted() {
        for hostile in ["--force", "kubelet; reboot", "$(id)", "../kubelet", "kubelet", ""] {
            let args = [("host", Value::str("h1")), ("service", Value::str(hostile))];
            let failure = run_action(&sample_cluster(), &mk_call("host.service.restart", &args))
                .await
                .unwrap_err();
            assert_eq!(failure.kind, ErrorKind::Invalid);
            assert!(failure.message.contains("has no service"), "{failure}");
        }
        let args = [("host", Value::str("h1")), ("service", Value::str(API_SERVER))];
        let failure = run_action(&sample_cluster(), &mk_call("host.service.restart", &args))
            .await
            .unwrap_err();
        assert!(failure.message.contains("static pod"), "{failure}");
    }
}

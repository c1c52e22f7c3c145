//! The actions `power.status`, `power.off` and `power.on`.
//!
//! The engine's safety checks decide whether a machine may be switched. They find these actions by their roles.

use std::time::Duration;

use super::{
    Switch,
    controller::{Controller, STATUS_TIMEOUT},
};
use crate::{
    clock::now,
    dispatch::{
        action::{Action, ActionContext, optional_arg, required_arg},
        deadline::effect_time_remaining,
    },
    net::liveness,
};
use quorate_domain::{
    base::text,
    host::power::PowerState,
    rules::{
        action::{ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume, Role},
        expr::{Type, Value},
    },
};

/// The timeout of `power.status`: the driver's deadline, plus time to list the nodes after a restart.
const STATUS_ACTION_TIMEOUT: Duration = Duration::from_secs(45);
/// The timeout of `power.off` and `power.on`. A cloud can take minutes to stop an instance.
const SWITCH_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a machine may take to shut down before its power is cut.
const SHUTDOWN_GRACE: Duration = Duration::from_mins(1);
/// How long to wait for an answer at a machine's address. Every fence of a dead machine takes this much longer.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long before the step's deadline to give up, so that the failure names the cause.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// All actions of this module.
pub(crate) fn all() -> Vec<Action> {
    vec![read_power_action(), power_off_action(), power_on_action()]
}

fn host_args() -> Vec<ArgSpec> {
    vec![required_arg("host", ArgType::Host, "The host. It must have `power`.")]
}

fn controller_of(on: ActionContext<'_>) -> Result<Controller<'_>, Failure> {
    Controller::of_host(on.cluster, on.host()?)
}

fn read_power_action() -> Action {
    let spec = ActionSpec::read_only(
        "power.status",
        "Reads a host's power state from its controller, and the system UUID if the controller reports one. \
         Fails if there is no clear answer.",
    )
    .with_args(host_args())
    .with_output(Type::record([
        ("host", Type::Str),
        ("state", Type::Word(PowerState::LABELS)),
        ("system_uuid", Type::Str),
    ]))
    .with_timeout(STATUS_ACTION_TIMEOUT)
    .with_role(Role::ReadPower);
    Action::new(spec, read_power)
}

async fn read_power(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let status = controller_of(on)?.status(STATUS_TIMEOUT).await?;
    let mut output = vec![
        ("host", Value::str(on.host()?.as_str())),
        ("state", Value::str(status.state.label())),
    ];
    output.extend(status.system_uuid.map(|id| ("system_uuid", Value::str(id.to_string()))));
    Ok(CallSuccess::new(output, false))
}

fn power_off_action() -> Action {
    let help = "Switches a host off. Succeeds only once its controller reports it as off.";
    let shutdown = "`none` (default) cuts the power at once. `graceful` first asks a Redfish controller for a shutdown \
        if the host's address answers, and cuts the power after 60 seconds.";
    let mut args = host_args();
    args.push(optional_arg("shutdown", ArgType::Word(&["none", "graceful"]), shutdown));
    let spec = switch_spec("power.off", Role::PowerOff, help).with_args(args);
    let act = async |on: ActionContext<'_>, before: &Value| switch(on, Switch::Off, before).await;
    Action::new(spec.disrupts_node().writes_survive_rollback(), act)
        .with_before_state(read_before_state)
        .with_commands(|on| commands(on, Switch::Off))
}

fn power_on_action() -> Action {
    let help = "Switches a host on. Succeeds once its controller reports it as on, without waiting for it to boot.";
    let act = async |on: ActionContext<'_>, before: &Value| switch(on, Switch::On, before).await;
    Action::new(switch_spec("power.on", Role::PowerOn, help).with_args(host_args()), act)
        .with_before_state(read_before_state)
        .with_commands(|on| commands(on, Switch::On))
}

fn switch_spec(name: &'static str, role: Role, help: &'static str) -> ActionSpec {
    ActionSpec::new(name, ChangeScope::Service, OnResume::Rerun, help)
        .with_output(Type::record([("at", Type::Time)]))
        .with_timeout(SWITCH_TIMEOUT)
        .with_role(role)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let status = controller_of(on)?.status(STATUS_TIMEOUT).await?;
    Ok(Value::map([("state", Value::str(status.state.label()))]))
}

async fn switch(on: ActionContext<'_>, to: Switch, before: &Value) -> Result<CallSuccess, Failure> {
    let mut controller = controller_of(on)?;
    // `before` is from the first attempt and may be old, so it cannot replace a read.
    let was_done = before.get("state").and_then(Value::as_str) == Some(to.label());
    let is_done = was_done && controller.status(STATUS_TIMEOUT).await?.state == to.state();
    if !is_done {
        let may_shut_down = is_graceful(on)
            && controller.shutdown_command().is_some()
            && address_responds(on).await?;
        let left =
            effect_time_remaining().unwrap_or(SWITCH_TIMEOUT).saturating_sub(DEADLINE_MARGIN);
        if may_shut_down {
            Box::pin(controller.shut_down(SHUTDOWN_GRACE, left)).await?;
        } else {
            controller.switch(to, left).await?;
        }
    }
    let at = Value::Time(now().0);
    Ok(CallSuccess::new([("at", at)], !is_done))
}

fn is_graceful(on: ActionContext<'_>) -> bool {
    on.call.text("shutdown") == Some("graceful")
}

async fn address_responds(on: ActionContext<'_>) -> Result<bool, Failure> {
    let address = on.cluster.hosts.get(on.host()?).and_then(|host| host.address.as_deref());
    let Some(address) = address else { return Ok(false) };
    Ok(liveness::responds(address, ADDRESS_TIMEOUT).await)
}

fn commands(on: ActionContext<'_>, to: Switch) -> Vec<String> {
    let (host, state) = (on.call.text("host").unwrap_or("<host>"), to.label());
    let Ok(controller) = controller_of(on) else {
        return vec![format!("{} {host}", on.call.action)];
    };
    let shutdown = controller.shutdown_command().filter(|_| is_graceful(on)).map(|command| {
        let grace = text::duration(SHUTDOWN_GRACE);
        format!("{command} [if the address of {host} answers; waits up to {grace}]")
    });
    let switch = format!("{} [switches {host} {state}]", controller.equivalent_command(to));
    shutdown.into_iter().chain([switch]).collect()
}

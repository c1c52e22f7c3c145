//! The actions on etcd's `StatefulSet`.
//!
//! Each action converges on a desired state, so it is safe to repeat. Their permissions are granted in the
//! `StatefulSet`'s own namespace (`deploy/kubernetes/statefulset`), and are not part of `quorate rbac`.

mod pods;
mod whole;

use std::time::Duration;

use crate::{
    dispatch::action::{Action, Handler},
    kubernetes::actions::nodes::subject::format_kubectl_command,
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::action::{ActionSpec, CallSuccess, ChangeScope, OnResume},
};

/// All actions of this module.
pub(crate) fn all_actions() -> Vec<Action> {
    whole::set_level_actions().into_iter().chain(pods::pod_actions()).collect()
}

/// An action spec whose timeout allows for pulling images and attaching volumes.
fn action_spec(name: &'static str, changes: ChangeScope, help: &'static str) -> ActionSpec {
    let timeout = Duration::from_mins(5);
    // The actions that change only quorate's own objects manage the helper pods on the volumes.
    let needs: &'static [PlatformCapability] = if changes == ChangeScope::OwnFiles {
        &[PlatformCapability::ReadData]
    } else {
        &[PlatformCapability::ControlMembers]
    };
    ActionSpec::new(name, changes, OnResume::Rerun, help)
        .with_timeout(timeout)
        .needs_capabilities(needs)
}

/// An action that only calls the API server. `commands` has the equivalent `kubectl` arguments, for display. `SET` and
/// `POD` in them stand for the `StatefulSet` and the pod.
fn set_action(
    spec: ActionSpec,
    act: impl for<'a> Handler<'a, (), CallSuccess>,
    commands: &'static [&'static str],
) -> Action {
    Action::new(spec, act).on_server().retried_during_api_outage().with_commands(move |on| {
        let Some(set) = on.cluster.etcd.stateful_set() else { return Vec::new() };
        let kubectl = format_kubectl_command(&["-n", &set.namespace]);
        let pod = on.call.text("member").unwrap_or("<pod>");
        let set = format!("statefulset/{}", set.name);
        let commands = commands.iter().map(|args| args.replace("POD", pod).replace("SET", &set));
        commands.map(|args| format!("{kubectl} {args}")).collect()
    })
}

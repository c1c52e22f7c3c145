//! The `Action` trait: an action's declaration and its implementation.
//!
//! `quorate check`, plans, approvals, the reference documentation and the simulated cluster all derive from the
//! `ActionRegistry`. No code matches an action by name, so anything that it needs to know belongs in the declaration.

use std::{collections::BTreeMap, fmt::Debug, path::PathBuf, sync::Arc};

use async_trait::async_trait;

use crate::host::storage::paths::{self, MemberRunPaths};
use quorate_domain::{
    base::id::HostName,
    inventory::{Cluster, Member},
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, Call, CallSuccess, Catalogue, ChangeScope, ErrorKind,
            Failure, InterruptedCallStatus,
        },
        expr::{Type, Value},
    },
};

/// A call and the cluster that it applies to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActionContext<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) call: &'a Call,
}

impl<'a> ActionContext<'a> {
    /// The member that the call names.
    pub(crate) fn member(self) -> Result<&'a Member, Failure> {
        paths::member_from_call(self.cluster, self.call)
    }

    /// The host that the call names, or else its member's host.
    pub(crate) fn host(self) -> Result<&'a HostName, Failure> {
        let Some(name) = self.call.text("host") else { return Ok(&self.member()?.host) };
        let known = self.cluster.hosts.keys().find(|host| host.as_str() == name);
        known.ok_or_else(|| {
            let message = format!("{} has no host {name:?}", self.cluster.name);
            Failure::new(ErrorKind::Invalid, message)
        })
    }

    /// The paths of the member's data and of this run's copies of it.
    pub(crate) fn data_paths(self) -> Result<MemberRunPaths, Failure> {
        Ok(MemberRunPaths::new(self.cluster, self.member()?, self.call.run))
    }
}

/// A built-in operation that a playbook step can call.
///
/// *Guarantees*: `read_before_state` and `probe_effect` change nothing. `act` has one effect, and refuses if it would
/// be harmful now, whatever was checked earlier.
///
/// *Assumptions*: the arguments match the spec. The caller journals before and after `act`, holds the member's lock if
/// the spec declares a change to its host, and cancels `act` by dropping it.
#[async_trait]
pub(crate) trait Action: Send + Sync + Debug {
    /// The action's declaration in the catalogue.
    fn spec(&self) -> ActionSpec;

    /// Whether the action must run on the member's host, because it needs the files or processes there.
    fn runs_on_member_host(&self) -> bool {
        needs_host_lock(&self.spec())
    }

    /// Whether the action only calls the API server that hosts a `StatefulSet`, and may be retried while that server is
    /// down.
    fn is_retried_during_api_outage(&self) -> bool {
        false
    }

    /// The result for a pod member that has no volume. `None` makes that case a failure.
    fn result_without_volume(&self) -> Option<CallSuccess> {
        None
    }

    /// The file to lock on the host while the action runs.
    fn lock_path(&self, on: ActionContext<'_>) -> Result<Option<PathBuf>, Failure> {
        let is_locked = needs_host_lock(&self.spec());
        is_locked
            .then(|| on.data_paths().map(|places| places.lock_file().to_path_buf()))
            .transpose()
    }

    /// The programs that the call's arguments name. If the host has an `agent.yaml`, it must allow them.
    fn named_programs(&self, _call: &Call) -> Vec<PathBuf> {
        Vec::new()
    }

    /// The paths that the action uses, apart from its member's. If the host has an `agent.yaml`, it must allow them.
    fn named_paths(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// The names of the etcd settings that the call applies to a member.
    fn etcd_setting_names(&self, _call: &Call) -> Vec<String> {
        Vec::new()
    }

    /// Reads the state that `act` is about to change. The result is passed to `act` and `probe_effect`.
    async fn read_before_state(&self, _on: ActionContext<'_>) -> Result<Value, Failure> {
        Ok(empty_output())
    }

    /// Performs the action.
    async fn act(&self, on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure>;

    /// Checks whether an earlier `act` with no recorded result took effect. Finding no trace of the effect does not by
    /// itself prove that `act` changed nothing.
    async fn probe_effect(
        &self,
        _on: ActionContext<'_>,
        _before: &Value,
    ) -> Result<InterruptedCallStatus, Failure> {
        let name = self.spec().name;
        Ok(InterruptedCallStatus::Unknown(format!(
            "{name} cannot check whether an earlier attempt took effect"
        )))
    }

    /// The equivalent shell commands, for display. Read-only actions have none. Values from earlier steps appear as
    /// `<…>`.
    fn equivalent_commands(&self, _on: ActionContext<'_>) -> Vec<String> {
        Vec::new()
    }

    /// The condition under which the action runs its last command, if it decides that by itself.
    fn command_condition(&self) -> Option<&'static str> {
        None
    }

    /// Lines that belong to the last command, such as a diff.
    fn command_details(&self, _on: ActionContext<'_>) -> Vec<String> {
        Vec::new()
    }
}

/// Whether an action changes something on its member's host, so that it needs the lock there.
pub fn needs_host_lock(spec: &ActionSpec) -> bool {
    let is_of_one = spec.args.iter().any(|arg| arg.ty == ArgType::Member);
    is_of_one
        && match spec.changes {
            ChangeScope::OwnFiles | ChangeScope::Service | ChangeScope::Data => true,
            ChangeScope::Nothing
            | ChangeScope::Membership
            | ChangeScope::Store
            | ChangeScope::Nodes => false,
        }
}

/// An empty map, used as an empty output.
pub(crate) fn empty_output() -> Value {
    Value::map::<&str>([])
}

/// A result without an output.
pub(crate) fn done_without_output(changed: bool) -> CallSuccess {
    CallSuccess { output: empty_output(), changed }
}

/// All actions, by name.
#[derive(Debug)]
pub(crate) struct ActionRegistry {
    actions: BTreeMap<&'static str, Box<dyn Action>>,
    catalogue: Catalogue,
}

/// The error for a duplicate action name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the action {0} is registered twice")]
pub(crate) struct DuplicateActionError(&'static str);

impl ActionRegistry {
    /// Builds a registry, rejecting duplicate names.
    pub(crate) fn from_actions(
        all: impl IntoIterator<Item = Box<dyn Action>>,
    ) -> Result<Self, DuplicateActionError> {
        let mut actions = BTreeMap::new();
        for action in all {
            let name = action.spec().name;
            if actions.insert(name, action).is_some() {
                return Err(DuplicateActionError(name));
            }
        }
        let rows = actions.iter().map(|(name, action)| (*name, action.spec()));
        let catalogue = Arc::new(rows.collect());
        Ok(Self { actions, catalogue })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&dyn Action> {
        self.actions.get(name).map(|action| &**action)
    }

    pub(crate) fn spec(&self, name: &str) -> Option<&ActionSpec> {
        self.catalogue.get(name)
    }

    /// The specs of all actions.
    pub(crate) fn catalogue(&self) -> Catalogue {
        self.catalogue.clone()
    }
}

/// A required argument.
pub(crate) fn required_arg(name: &'static str, ty: ArgType, help: &'static str) -> ArgSpec {
    ArgSpec { name, ty, required: true, help }
}

/// An argument that may be left out.
pub(crate) fn optional_arg(name: &'static str, ty: ArgType, help: &'static str) -> ArgSpec {
    ArgSpec { name, ty, required: false, help }
}

/// The argument that names the member.
pub(crate) fn member_arg() -> ArgSpec {
    required_arg(
        "member",
        ArgType::Member,
        "The member. Its host, paths and service come from the inventory.",
    )
}

/// The type of an etcd ID in an output: a string of 16 hex digits.
pub(crate) const ETCD_ID_TYPE: Type = Type::Str;

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::rules::action::OnResume;

    #[derive(Debug)]
    struct StubAction(ActionSpec);

    #[async_trait]
    impl Action for StubAction {
        fn spec(&self) -> ActionSpec {
            self.0.clone()
        }

        async fn act(
            &self,
            _on: ActionContext<'_>,
            _before: &Value,
        ) -> Result<CallSuccess, Failure> {
            Ok(done_without_output(false))
        }
    }

    fn stub_action(name: &'static str) -> Box<dyn Action> {
        Box::new(StubAction(ActionSpec::new(
            name,
            ChangeScope::Nothing,
            OnResume::Rerun,
            "Nothing.",
        )))
    }

    #[test]
    fn no_action_is_registered_twice() {
        let all =
            ActionRegistry::from_actions([stub_action("etcd.b"), stub_action("etcd.a")]).unwrap();
        assert_eq!(all.catalogue().keys().copied().collect::<Vec<_>>(), ["etcd.a", "etcd.b"]);
        assert!(all.get("etcd.a").is_some() && all.get("etcd.c").is_none());
        let twice = ActionRegistry::from_actions([
            stub_action("etcd.a"),
            stub_action("etcd.b"),
            stub_action("etcd.a"),
        ]);
        assert_eq!(twice.unwrap_err(), DuplicateActionError("etcd.a"));
    }
}

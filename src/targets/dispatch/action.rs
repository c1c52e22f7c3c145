//! An `Action`: a declaration, and the functions that implement it.
//!
//! `quorate check`, plans, approvals, the reference documentation and the simulated cluster all derive from the
//! `ActionRegistry`. No code matches an action by name, so anything that it needs to know belongs in the declaration.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc};

use futures::future::BoxFuture;

use super::route::find_action;
use crate::host::{
    remote::Requirement,
    storage::paths::{self, MemberRunPaths},
};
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

    /// Whether the call may change something. With some actions, the step declares that.
    pub(crate) fn may_change(self) -> Result<bool, Failure> {
        let (scope, _) =
            find_action(self.call)?.spec.scope_and_resume_policy(|name| self.call.text(name));
        Ok(scope != ChangeScope::Nothing)
    }
}

/// An async function that takes an [`ActionContext`] and, if it needs it, the `before` state as a `&Value`.
///
/// `Args` only tells the two forms apart, and is inferred.
pub(crate) trait Handler<'a, Args, T>: Send + Sync + 'static {
    fn call(&self, on: ActionContext<'a>, before: &'a Value) -> BoxFuture<'a, Result<T, Failure>>;
}

impl<'a, F, Fut, T> Handler<'a, (), T> for F
where
    F: Fn(ActionContext<'a>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<T, Failure>> + Send + 'a,
{
    fn call(&self, on: ActionContext<'a>, _: &'a Value) -> BoxFuture<'a, Result<T, Failure>> {
        Box::pin(self(on))
    }
}

impl<'a, F, Fut, T> Handler<'a, Value, T> for F
where
    F: Fn(ActionContext<'a>, &'a Value) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<T, Failure>> + Send + 'a,
{
    fn call(&self, on: ActionContext<'a>, before: &'a Value) -> BoxFuture<'a, Result<T, Failure>> {
        Box::pin(self(on, before))
    }
}

type BoxedHandler<T> = Box<
    dyn for<'a> Fn(ActionContext<'a>, &'a Value) -> BoxFuture<'a, Result<T, Failure>> + Send + Sync,
>;

fn boxed<Args, T>(handler: impl for<'a> Handler<'a, Args, T>) -> BoxedHandler<T> {
    Box::new(move |on, before| handler.call(on, before))
}

/// Formats lines of text about a call, for display.
type Describe = Box<dyn Fn(ActionContext<'_>) -> Vec<String> + Send + Sync>;

/// Returns the file to lock while a call runs, if any.
type LockPath = fn(ActionContext<'_>) -> Result<Option<PathBuf>, Failure>;

/// A built-in operation that a playbook step can call. Start with [`Action::new`], and chain a method for each
/// default that does not fit.
///
/// *Guarantees*: `read_before_state` and `probe_effect` change nothing. `act` has one effect, and refuses if it would
/// be harmful now, whatever was checked earlier.
///
/// *Assumptions*: the arguments match the spec. The caller journals before and after `act`, holds the member's lock if
/// the spec declares a change to its host, and cancels `act` by dropping it.
pub(crate) struct Action {
    pub(crate) spec: ActionSpec,
    act: BoxedHandler<CallSuccess>,
    read_before_state: Option<BoxedHandler<Value>>,
    probe_effect: Option<BoxedHandler<InterruptedCallStatus>>,
    pub(crate) runs_on_member_host: bool,
    pub(crate) requirement: Requirement,
    pub(crate) is_retried_during_api_outage: bool,
    pub(crate) result_without_volume: Option<CallSuccess>,
    pub(crate) lock_path: LockPath,
    pub(crate) named_programs: fn(&Call) -> Vec<PathBuf>,
    pub(crate) named_paths: &'static [&'static str],
    pub(crate) etcd_setting_names: fn(&Call) -> Vec<String>,
    pub(crate) equivalent_commands: Describe,
    pub(crate) command_condition: Option<&'static str>,
    pub(crate) command_details: fn(ActionContext<'_>) -> Vec<String>,
}

impl Action {
    /// An action that `act` performs. If it changes something on its member's host, it runs there under the member's
    /// lock. Otherwise it runs on the server.
    pub(crate) fn new<Args>(
        spec: ActionSpec,
        act: impl for<'a> Handler<'a, Args, CallSuccess>,
    ) -> Self {
        let needs_lock = needs_host_lock(&spec);
        let member_lock: LockPath = |on| Ok(Some(on.data_paths()?.lock_file().to_path_buf()));
        Self {
            spec,
            act: boxed(act),
            read_before_state: None,
            probe_effect: None,
            runs_on_member_host: needs_lock,
            requirement: Requirement::Always,
            is_retried_during_api_outage: false,
            result_without_volume: None,
            lock_path: if needs_lock { member_lock } else { |_| Ok(None) },
            named_programs: |_| Vec::new(),
            named_paths: &[],
            etcd_setting_names: |_| Vec::new(),
            equivalent_commands: Box::new(|_| Vec::new()),
            command_condition: None,
            command_details: |_| Vec::new(),
        }
    }

    /// Sets how to read the state that `act` is about to change. The result is passed to `act` and to the probe.
    pub(crate) fn with_before_state(self, read: impl for<'a> Handler<'a, (), Value>) -> Self {
        Self { read_before_state: Some(boxed(read)), ..self }
    }

    /// Sets how to check whether an earlier `act` with no recorded result took effect. Finding no trace of the effect
    /// does not by itself prove that `act` changed nothing.
    pub(crate) fn with_probe<Args>(
        self,
        probe: impl for<'a> Handler<'a, Args, InterruptedCallStatus>,
    ) -> Self {
        Self { probe_effect: Some(boxed(probe)), ..self }
    }

    /// Runs the action on the host that the call names, because it needs the files or processes there.
    pub(crate) fn on_host(self) -> Self {
        Self { runs_on_member_host: true, ..self }
    }

    /// Runs the action on the server and without the member's lock, although it changes something for a member.
    pub(crate) fn on_server(self) -> Self {
        Self { runs_on_member_host: false, lock_path: |_| Ok(None), ..self }
    }

    /// Sets the file to lock while the action runs.
    pub(crate) fn with_lock(self, lock_path: LockPath) -> Self {
        Self { lock_path, ..self }
    }

    /// Declares that an agent may lack the action without counting as outdated, because only some setups need it.
    pub(crate) fn optional_for_agents(self) -> Self {
        Self { requirement: Requirement::Never, ..self }
    }

    /// Declares that the action only calls the API server that hosts a `StatefulSet`, and may be retried while that
    /// server is down.
    pub(crate) fn retried_during_api_outage(self) -> Self {
        Self { is_retried_during_api_outage: true, ..self }
    }

    /// Sets the result for a pod member that has no volume. By default, that case is a failure.
    pub(crate) fn with_result_without_volume(self, result: CallSuccess) -> Self {
        Self { result_without_volume: Some(result), ..self }
    }

    /// Sets the programs that a call runs. If the host has an `agent.yaml`, it must allow them.
    pub(crate) fn runs_programs(self, named_programs: fn(&Call) -> Vec<PathBuf>) -> Self {
        Self { named_programs, ..self }
    }

    /// Sets the paths that the action uses, apart from its member's. If the host has an `agent.yaml`, it must allow
    /// them.
    pub(crate) fn uses_paths(self, named_paths: &'static [&'static str]) -> Self {
        Self { named_paths, ..self }
    }

    /// Sets the names of the etcd settings that a call applies to a member.
    pub(crate) fn sets_etcd_flags(self, etcd_setting_names: fn(&Call) -> Vec<String>) -> Self {
        Self { etcd_setting_names, ..self }
    }

    /// Sets the equivalent shell commands, for display. Values from earlier steps appear as `<…>`.
    pub(crate) fn with_commands(
        self,
        commands: impl Fn(ActionContext<'_>) -> Vec<String> + Send + Sync + 'static,
    ) -> Self {
        Self { equivalent_commands: Box::new(commands), ..self }
    }

    /// Sets the condition under which the action runs its last command, if it decides that by itself.
    pub(crate) fn with_command_condition(self, condition: &'static str) -> Self {
        Self { command_condition: Some(condition), ..self }
    }

    /// Sets the lines that belong to the last command, such as a diff.
    pub(crate) fn with_command_details(self, lines: fn(ActionContext<'_>) -> Vec<String>) -> Self {
        Self { command_details: lines, ..self }
    }

    pub(crate) async fn read_before_state(&self, on: ActionContext<'_>) -> Result<Value, Failure> {
        let Some(read) = &self.read_before_state else { return Ok(empty_output()) };
        read(on, &Value::Null).await
    }

    pub(crate) async fn act(
        &self,
        on: ActionContext<'_>,
        before: &Value,
    ) -> Result<CallSuccess, Failure> {
        (self.act)(on, before).await
    }

    pub(crate) async fn probe_effect(
        &self,
        on: ActionContext<'_>,
        before: &Value,
    ) -> Result<InterruptedCallStatus, Failure> {
        let Some(probe) = &self.probe_effect else {
            let name = self.spec.name;
            let reason = format!("{name} cannot check whether an earlier attempt took effect");
            return Ok(InterruptedCallStatus::Unknown(reason));
        };
        probe(on, before).await
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec.name)
    }
}

/// Whether an action changes something on its member's host, so that it needs the lock there.
pub fn needs_host_lock(spec: &ActionSpec) -> bool {
    let names_member = spec.args.iter().any(|arg| arg.ty == ArgType::Member);
    names_member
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
    actions: BTreeMap<&'static str, Action>,
    catalogue: Catalogue,
}

/// The error for a duplicate action name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the action {0} is registered twice")]
pub(crate) struct DuplicateActionError(&'static str);

impl ActionRegistry {
    /// Builds a registry, rejecting duplicate names.
    pub(crate) fn from_actions(
        all: impl IntoIterator<Item = Action>,
    ) -> Result<Self, DuplicateActionError> {
        let mut actions = BTreeMap::new();
        for action in all {
            let name = action.spec.name;
            if actions.insert(name, action).is_some() {
                return Err(DuplicateActionError(name));
            }
        }
        let rows = actions.iter().map(|(name, action)| (*name, action.spec.clone()));
        let catalogue = Arc::new(rows.collect());
        Ok(Self { actions, catalogue })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Action> {
        self.actions.get(name)
    }

    pub(crate) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.actions.values()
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

    fn stub_action(name: &'static str) -> Action {
        let act = async |_: ActionContext<'_>| Ok(done_without_output(false));
        Action::new(ActionSpec::read_only(name, "Nothing."), act)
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

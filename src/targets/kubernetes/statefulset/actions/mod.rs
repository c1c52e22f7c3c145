//! The actions on etcd's `StatefulSet`.
//!
//! Each action converges on a desired state, so it is safe to repeat. Their permissions are granted in the
//! `StatefulSet`'s own namespace (`deploy/kubernetes/statefulset`), and are not part of `quorate rbac`.

mod pods;
mod whole;

use std::{fmt, path::PathBuf, time::Duration};

use async_trait::async_trait;
use futures::future::BoxFuture;

use crate::{
    dispatch::action::{Action, ActionContext},
    kubernetes::actions::nodes::subject::format_kubectl_command,
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, Failure, OnResume},
        expr::Value,
    },
};

/// All actions of this module.
pub(crate) fn all_actions() -> Vec<Box<dyn Action>> {
    let all = whole::set_level_actions().into_iter().chain(pods::pod_actions());
    all.map(|one| Box::new(one) as Box<dyn Action>).collect()
}

/// One `statefulset.*` action.
struct StatefulSetAction {
    spec: ActionSpec,
    act: for<'a> fn(ActionContext<'a>) -> BoxFuture<'a, Result<CallSuccess, Failure>>,
    /// The equivalent `kubectl` arguments, for display. `SET` and `POD` are placeholders for the `StatefulSet` and the
    /// pod.
    typed: &'static [&'static str],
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

impl fmt::Debug for StatefulSetAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec.name)
    }
}

#[async_trait]
impl Action for StatefulSetAction {
    fn spec(&self) -> ActionSpec {
        self.spec.clone()
    }

    fn runs_on_member_host(&self) -> bool {
        false
    }

    fn is_retried_during_api_outage(&self) -> bool {
        true
    }

    fn lock_path(&self, _: ActionContext<'_>) -> Result<Option<PathBuf>, Failure> {
        Ok(None)
    }

    async fn act(&self, on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        (self.act)(on).await
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        let Some(set) = on.cluster.etcd.stateful_set() else { return Vec::new() };
        let (kubectl, pod) = (
            format_kubectl_command(&["-n", &set.namespace]),
            on.call.text("member").unwrap_or("<pod>"),
        );
        let whole = format!("statefulset/{}", set.name);
        let typed = self.typed.iter().map(|words| words.replace("POD", pod).replace("SET", &whole));
        typed.map(|words| format!("{kubectl} {words}")).collect()
    }
}

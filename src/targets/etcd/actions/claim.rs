//! `etcd.claim` and `etcd.unclaim`, which reserve a cluster for one run across all quorate servers.
//!
//! While a run holds the claim, other runs cannot change the cluster, whatever their playbook. Only destructive runs
//! need a claim of their own.

use async_trait::async_trait;

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg},
    etcd::claims,
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume},
        expr::Value,
    },
};

/// The `etcd.claim` action.
#[derive(Debug)]
pub(super) struct ClaimCluster;

#[async_trait]
impl Action for ClaimCluster {
    fn spec(&self) -> ActionSpec {
        ActionSpec::new(
            "etcd.claim",
            ChangeScope::OwnFiles,
            OnResume::Rerun,
            "Claims the cluster for this run by writing a claim file next to each member's data. Fails if another \
             run holds a claim, including a run of another quorate server.",
        )
        .needs_capabilities(&[PlatformCapability::ReadData])
        .with_args(vec![optional_arg(
            "given_up",
            ArgType::List(Box::new(ArgType::Text)),
            "Members that may be unreachable, even if no other member has data to store the claim next to.",
        )])
        .undone_by("etcd.unclaim")
    }

    async fn act(&self, on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        Ok(done_without_output(claims::acquire_on_all_members(on.cluster, on.call).await?))
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        vec![format!("write {}", claims::claim_file_locations(on.cluster, on.call.run).join(" "))]
    }
}

/// The `etcd.unclaim` action.
#[derive(Debug)]
pub(super) struct UnclaimCluster;

#[async_trait]
impl Action for UnclaimCluster {
    fn spec(&self) -> ActionSpec {
        ActionSpec::new(
            "etcd.unclaim",
            ChangeScope::OwnFiles,
            OnResume::Rerun,
            "Removes the claim that this run made with `etcd.claim`.",
        )
        .needs_capabilities(&[PlatformCapability::ReadData])
    }

    async fn act(&self, on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        Ok(done_without_output(claims::release_claim(on.cluster, on.call.run).await))
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        vec![format!("rm {}", claims::claim_file_locations(on.cluster, on.call.run).join(" "))]
    }
}

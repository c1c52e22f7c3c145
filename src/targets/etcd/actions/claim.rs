//! `etcd.claim` and `etcd.unclaim`, which reserve a cluster for one run across all quorate servers.
//!
//! While a run holds the claim, other runs cannot change the cluster, whatever their playbook. Only destructive runs
//! need a claim of their own.

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg},
    etcd::claims,
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::action::{ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume},
};

pub(super) fn claim_cluster_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.claim",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Claims the cluster for this run by writing a claim file next to each member's data. Fails if another \
         run holds a claim, including a run of another quorate server.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![optional_arg(
        "given_up",
        ArgType::list(ArgType::Text),
        "Members that may be unreachable, even if no other member has data to store the claim next to.",
    )])
    .undone_by("etcd.unclaim");
    Action::new(spec, claim_cluster).with_commands(|on| {
        vec![format!("write {}", claims::claim_file_locations(on.cluster, on.call.run).join(" "))]
    })
}

async fn claim_cluster(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    Ok(done_without_output(claims::acquire_on_all_members(on.cluster, on.call).await?))
}

pub(super) fn unclaim_cluster_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.unclaim",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Removes the claim that this run made with `etcd.claim`.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair();
    Action::new(spec, unclaim_cluster).with_commands(|on| {
        vec![format!("rm {}", claims::claim_file_locations(on.cluster, on.call.run).join(" "))]
    })
}

async fn unclaim_cluster(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    Ok(done_without_output(claims::release_claim(on.cluster, on.call.run).await))
}

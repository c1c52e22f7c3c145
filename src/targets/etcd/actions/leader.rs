//! `etcd.move_leader`, which transfers leadership away from a member before it is disrupted.

use super::in_sync::{ensure_voters_in_sync, wait_for_arg};
use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    etcd::client::endpoint_choice::connect_to_leader_or_voter,
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume},
    expr::{Type, Value},
};

pub(super) fn action() -> Action {
    let among = "The members that may become the leader. Defaults to all voters.";
    let among = optional_arg("among", ArgType::list(ArgType::Member), among);
    let spec = ActionSpec::new(
        "etcd.move_leader",
        ChangeScope::Store,
        OnResume::Rerun,
        "If the member is the leader, transfers leadership to the most up-to-date other voter. Otherwise does \
         nothing.",
    )
    .with_args(vec![member_arg(), among, wait_for_arg()])
    .with_output(Type::record([("leader", Type::Str)]));
    Action::new(spec, move_leader).with_commands(commands)
}

async fn move_leader(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let mut successor = None;
    if endpoint.is_leader_named(&member.name) {
        Box::pin(ensure_voters_in_sync(on)).await?;
        let among = on.call.args.get("among").and_then(Value::as_list);
        let is_eligible = |name: &str| among.is_none_or(|names| names.contains(&Value::str(name)));
        successor = endpoint.transfer_leadership(on.cluster, is_eligible).await?;
    }
    let leader = Value::str(successor.unwrap_or(&endpoint.name));
    Ok(CallSuccess::new([("leader", leader)], successor.is_some()))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let from = &member.client;
    vec![format!("etcdctl --endpoints {from} move-leader <another voter> [if it is the leader]")]
}

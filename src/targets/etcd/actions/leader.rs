//! `etcd.move_leader`, which transfers leadership away from a member before it is disrupted.
//!
//! An election would stall writes for about a second. A transfer drops only those that arrive during it, which usually
//! takes a few milliseconds.

use async_trait::async_trait;

use super::in_sync::{ensure_voters_in_sync, wait_for_arg};
use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    etcd::{
        client::{
            RAFT_CALL_TIMEOUT, call_with_timeout, endpoint_choice::connect_to_leader_or_voter,
        },
        probe::fetch_member_status,
    },
};
use quorate_domain::{
    base::id::EtcdId,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume},
        expr::{Type, Value},
    },
};

/// The `etcd.move_leader` action.
#[derive(Debug)]
pub(super) struct MoveLeader;

#[async_trait]
impl Action for MoveLeader {
    fn spec(&self) -> ActionSpec {
        let among = optional_arg(
            "among",
            ArgType::List(Box::new(ArgType::Member)),
            "The members that may become the leader. Defaults to all voters.",
        );
        ActionSpec::new(
            "etcd.move_leader",
            ChangeScope::Store,
            OnResume::Rerun,
            "If the member is the leader, transfers leadership to the most up-to-date other voter. Otherwise does \
             nothing.",
        )
        .with_args(vec![member_arg(), among, wait_for_arg()])
        .with_output(Type::record([("leader", Type::Str)]))
    }

    async fn act(&self, on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        move_leader(on).await
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        let Ok(member) = on.member() else { return Vec::new() };
        let from = &member.client;
        vec![format!(
            "etcdctl --endpoints {from} move-leader <another voter> [if it is the leader]"
        )]
    }
}

async fn move_leader(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let own = on.member()?;
    let mut voice = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let leader = voice.status.leader;
    let named = |name: &str, changed| CallSuccess {
        output: Value::map([("leader", Value::str(name))]),
        changed,
    };
    // There is nothing to transfer unless the step's member, `own`, is the leader. `voice` is a connection to the
    // leader if that answers, so both checks use it.
    if voice.name != own.name.as_str() || leader != Some(voice.status.member_id) {
        return Ok(named(&voice.name, false));
    }
    Box::pin(ensure_voters_in_sync(on)).await?;
    let listed = voice.members().await?;
    let voters: Vec<EtcdId> = listed.iter().filter(|one| !one.learner).map(|one| one.id).collect();
    let mut furthest: Option<(u64, EtcdId, &str)> = None;
    let among = on.call.args.get("among").and_then(Value::as_list);
    for other in on.cluster.etcd.members.iter().filter(|other| other.name != own.name) {
        if among.is_some_and(|names| !names.contains(&Value::str(other.name.as_str()))) {
            continue;
        }
        let Ok(found) =
            fetch_member_status(on.cluster, &other.client, on.cluster.probe_timeout).await
        else {
            continue;
        };
        let follows = found.leader == leader && voters.contains(&found.member_id);
        if follows && furthest.is_none_or(|(index, ..)| index < found.applied_index) {
            furthest = Some((found.applied_index, found.member_id, other.name.as_str()));
        }
    }
    let Some((_, next, name)) = furthest else {
        if voters.len() == 1 {
            return Ok(named(own.name.as_str(), false)); // There is no other voter.
        }
        let message =
            format!("no other voter is available to take over leadership from {}", own.name);
        return Err(Failure::new(ErrorKind::Unavailable, message));
    };
    let moved = call_with_timeout(RAFT_CALL_TIMEOUT, voice.api.client().move_leader(next.0)).await;
    let what = format!("transferring leadership from {} to {name}", own.name);
    moved.map_err(|trouble| trouble.to_failure(&what))?;
    Ok(named(name, true))
}

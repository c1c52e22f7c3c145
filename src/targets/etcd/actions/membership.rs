//! `etcd.member_*`: adds learners, promotes them and removes members.
//!
//! The membership is read linearizably, except that one voter's list is enough to confirm a promotion. Errors are
//! returned with their kind, and the playbook decides whether to wait and retry.

mod learner;

use std::collections::BTreeSet;

use etcd_client::MemberAddOptions;
use futures::future::join_all;

use self::learner::is_member_live;
use super::{peer_urls_for, peers_arg};
use crate::{
    dispatch::action::{
        Action, ActionContext, ETCD_ID_TYPE, done_without_output, member_arg, optional_arg,
        required_arg,
    },
    etcd::client::{
        EtcdCallError, NOT_LEARNER_MESSAGE, RAFT_CALL_TIMEOUT, call_with_timeout,
        endpoint_choice::{ChosenEndpoint, connect_to_leader_or_voter},
        member_names::{MemberNameResolver, MemberNamesById},
        to_listed_member,
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::evidence::ListedMember,
    inventory::{Cluster, Member},
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume, Role,
        },
        expr::{Type, Value},
    },
};

pub(super) fn add_learner_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.member_add_learner",
        ChangeScope::Membership,
        OnResume::Probe,
        "Adds the member to the cluster as a learner. It does not vote until it is promoted.",
    )
    .with_args(vec![member_arg(), peers_arg()])
    .with_output(Type::record([("id", ETCD_ID_TYPE), ("initial_cluster", Type::Str)]))
    .undone_by("etcd.member_remove")
    .with_role(Role::AddLearner);
    Action::new(spec, add_learner)
        .with_before_state(read_before_add_learner)
        .with_probe(probe_add_learner_effect)
        .with_commands(add_learner_commands)
}

async fn read_before_add_learner(on: ActionContext<'_>) -> Result<Value, Failure> {
    let own = on.member()?;
    Ok(ClusterMemberList::read(on)
        .await?
        .before_reading(|names, listed| names.name_or_peer_url(listed) == own.name))
}

async fn probe_add_learner_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let own = on.member()?;
    let list = ClusterMemberList::read(on).await?;
    let is_added =
        |listed: &&ListedMember| listed.learner && list.names.name_or_peer_url(listed) == own.name;
    if let Some(added) = list.members.iter().find(is_added) {
        learner::await_learner_listed(on.cluster, &list.names, &list.members, added.id).await;
    }
    Ok(list.probe_change(before, || probe_add_learner(own, before, &list)))
}

fn add_learner_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let urls = peer_urls_for(on, member).join(",");
    vec![format!("etcdctl member add {} --learner --peer-urls={urls}", member.name)]
}

fn id_argument() -> Vec<quorate_domain::rules::action::ArgSpec> {
    vec![required_arg("id", ArgType::Id, "The etcd member ID.")]
}

pub(super) fn promote_learner_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.member_promote",
        ChangeScope::Membership,
        OnResume::Probe,
        "Promotes a learner to voter. Refuses a learner that is unresponsive, or that lacks writes its WAL \
         shows as applied. `voters` is the number of voters after the promotion.",
    )
    .with_args(id_argument())
    .with_output(Type::record([("voters", Type::Int)]))
    .promotes_learner()
    .undone_by("etcd.member_remove")
    .with_role(Role::Promote);
    Action::new(spec, promote_learner)
        .with_before_state(read_before_promote_learner)
        .with_probe(probe_promote_learner_effect)
        .with_commands(|on| {
            vec![format!("etcdctl member promote {}", on.call.text("id").unwrap_or("<id>"))]
        })
}

async fn read_before_promote_learner(on: ActionContext<'_>) -> Result<Value, Failure> {
    let id = member_id_from_call(on.call)?;
    Ok(ClusterMemberList::read_for_promotion(on, id)
        .await?
        .before_reading(|_, listed| listed.id == id))
}

async fn promote_learner(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let id = member_id_from_call(on.call)?;
    match promote(on, id, before).await {
        Err(failure) => {
            let list = ClusterMemberList::read_without_quorum(on, id, failure).await?;
            Ok(promote_output(id, &list.members, was_learner(before)))
        }
        done => done,
    }
}

async fn probe_promote_learner_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let id = member_id_from_call(on.call)?;
    let list = ClusterMemberList::read_for_promotion(on, id).await?;
    Ok(list.probe_change(before, || probe_promote(id, before, &list)))
}

const LIVE_ARG_HELP: &str = "How to treat a voter that follows the leader: `remove` (default) or `refuse`. Checked on every attempt.";

pub(super) fn remove_member_action() -> Action {
    let live = ArgType::Word(&["remove", "refuse"]);
    let spec = ActionSpec::new(
        "etcd.member_remove",
        ChangeScope::Membership,
        OnResume::Probe,
        "Removes a member by ID. Refuses to remove a voter if that would break quorum.",
    )
    .with_args([id_argument(), vec![optional_arg("live", live, LIVE_ARG_HELP)]].concat())
    .cannot_be_undone()
    .with_role(Role::RemoveMember);
    Action::new(spec, remove)
        .with_before_state(read_before_remove_member)
        .with_probe(probe_remove_member_effect)
        .with_commands(|on| {
            vec![format!("etcdctl member remove {}", on.call.text("id").unwrap_or("<id>"))]
        })
}

async fn read_before_remove_member(on: ActionContext<'_>) -> Result<Value, Failure> {
    let id = member_id_from_call(on.call)?;
    Ok(ClusterMemberList::read(on).await?.before_reading(|_, listed| listed.id == id))
}

async fn probe_remove_member_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let id = member_id_from_call(on.call)?;
    let list = ClusterMemberList::read(on).await?;
    Ok(list.probe_change(before, || probe_remove(id, before, &list)))
}

/// Connects to the leader or a voter. Also registers the URLs in the call's `peers` argument, so that the member being
/// changed is recognised in etcd's member list even if the inventory has different URLs for it.
async fn choose_endpoint(on: ActionContext<'_>) -> Result<ChosenEndpoint, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    if let Ok(own) = on.member() {
        endpoint.names.add_peer_urls(&own.name, &peer_urls_for(on, own));
    }
    Ok(endpoint)
}

/// A cluster's member list. It was read linearizably, unless it only serves to confirm a promotion.
#[derive(Clone, Debug)]
struct ClusterMemberList {
    cluster_id: EtcdId,
    members: Vec<ListedMember>,
    names: MemberNameResolver,
}

impl ClusterMemberList {
    async fn read(on: ActionContext<'_>) -> Result<Self, Failure> {
        let mut endpoint = choose_endpoint(on).await?;
        let members = endpoint.members().await?;
        Ok(Self { cluster_id: endpoint.status.cluster_id, members, names: endpoint.names })
    }

    async fn read_for_promotion(on: ActionContext<'_>, id: EtcdId) -> Result<Self, Failure> {
        match Self::read(on).await {
            Err(failure) => Self::read_without_quorum(on, id, failure).await,
            list => list,
        }
    }

    /// The fallback for a linearizable read that failed with `failure`. Returns a voter's local member list if it shows
    /// `id` as a voter, or else `failure`. This is needed because quorum is lost if a newly promoted second voter
    /// exits, and the run restarts that voter only if it knows that the promotion succeeded.
    async fn read_without_quorum(
        on: ActionContext<'_>,
        id: EtcdId,
        failure: Failure,
    ) -> Result<Self, Failure> {
        if !matches!(failure.kind, ErrorKind::Timeout | ErrorKind::Unavailable) {
            return Err(failure);
        }
        let (cluster_id, members) =
            learner::list_confirming_promotion(on.cluster, id).await.ok_or(failure)?;
        Ok(Self {
            cluster_id,
            members,
            names: MemberNameResolver::new(on.cluster, MemberNamesById::default()),
        })
    }

    /// The state to journal before a change: the cluster ID, and the entry that `is_meant` selects, if any.
    fn before_reading(
        &self,
        is_meant: impl Fn(&MemberNameResolver, &ListedMember) -> bool,
    ) -> Value {
        let found = self.members.iter().find(|listed| is_meant(&self.names, listed));
        let there = [
            ("present", Value::Bool(found.is_some())),
            ("cluster_id", Value::str(self.cluster_id.to_string())),
        ];
        let more = found.map(|listed| {
            [("learner", Value::Bool(listed.learner)), ("id", Value::str(listed.id.to_string()))]
        });
        Value::map(there.into_iter().chain(more.into_iter().flatten()))
    }

    fn by_id(&self, id: EtcdId) -> Option<&ListedMember> {
        self.members.iter().find(|listed| listed.id == id)
    }

    /// Calls `told` to find out whether an interrupted change took effect. Returns `Unknown` instead if this list is
    /// from a different cluster than the change was sent to.
    fn probe_change(
        &self,
        before: &Value,
        probe: impl FnOnce() -> InterruptedCallStatus,
    ) -> InterruptedCallStatus {
        let meant = before.get("cluster_id").and_then(Value::as_str).and_then(EtcdId::parse);
        match meant.filter(|meant| *meant != self.cluster_id) {
            Some(meant) => InterruptedCallStatus::Unknown(format!(
                "cluster {} responded, but the change was sent to cluster {meant}",
                self.cluster_id
            )),
            None => probe(),
        }
    }
}

fn was_listed(before: &Value) -> bool {
    before.get("present").and_then(Value::as_bool).unwrap_or(false)
}

fn probe_add_learner(
    own: &Member,
    before: &Value,
    list: &ClusterMemberList,
) -> InterruptedCallStatus {
    let found = list.members.iter().find(|listed| list.names.name_or_peer_url(listed) == own.name);
    match found {
        Some(found) if found.learner => {
            let changed = !was_listed(before) || found.name.is_empty();
            InterruptedCallStatus::Done(add_learner_output(
                &list.names,
                found.id,
                &list.members,
                changed,
            ))
        }
        Some(found) => InterruptedCallStatus::Unknown(format!(
            "{} is now a voter with ID {}",
            own.name, found.id
        )),
        None => InterruptedCallStatus::not_done(format!(
            "cluster {} lists no member at {}",
            list.cluster_id, own.peer
        )),
    }
}

fn probe_promote(id: EtcdId, before: &Value, list: &ClusterMemberList) -> InterruptedCallStatus {
    match list.by_id(id) {
        Some(found) if found.learner => InterruptedCallStatus::not_done(format!(
            "cluster {} lists {id} as a learner",
            list.cluster_id
        )),
        Some(_) => {
            InterruptedCallStatus::Done(promote_output(id, &list.members, was_learner(before)))
        }
        None => InterruptedCallStatus::Unknown(format!(
            "cluster {} no longer lists {id}",
            list.cluster_id
        )),
    }
}

fn was_learner(before: &Value) -> bool {
    before.get("learner").and_then(Value::as_bool).unwrap_or(true)
}

/// The result of promoting `id`. `members` may predate the promotion, so `id` counts as a voter whatever it says.
fn promote_output(id: EtcdId, members: &[ListedMember], changed: bool) -> CallSuccess {
    let voters = members.iter().map(|listed| i64::from(!listed.learner || listed.id == id)).sum();
    CallSuccess::new([("voters", Value::Int(voters))], changed)
}

fn probe_remove(id: EtcdId, before: &Value, list: &ClusterMemberList) -> InterruptedCallStatus {
    match list.by_id(id) {
        Some(_) => {
            InterruptedCallStatus::not_done(format!("cluster {} still lists {id}", list.cluster_id))
        }
        None => InterruptedCallStatus::Done(done_without_output(was_listed(before))),
    }
}

fn member_id_from_call(call: &Call) -> Result<EtcdId, Failure> {
    let given = call.text("id").unwrap_or_default();
    EtcdId::parse(given).ok_or_else(|| {
        Failure::new(ErrorKind::Invalid, format!("{given:?} is not an id of 16 hex digits"))
    })
}

/// The result of adding a learner. `initial_cluster` is built as etcdctl builds it, from every peer URL of every
/// member. etcd refuses a joining member whose list has a different member count.
fn add_learner_output(
    names: &MemberNameResolver,
    id: EtcdId,
    members: &[ListedMember],
    changed: bool,
) -> CallSuccess {
    let mut pairs: Vec<String> = Vec::new();
    for listed in members {
        let name = if listed.name.is_empty() {
            names.name_or_peer_url(listed).to_string()
        } else {
            listed.name.clone()
        };
        pairs.extend(listed.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    let fields =
        [("id", Value::str(id.to_string())), ("initial_cluster", Value::str(pairs.join(",")))];
    CallSuccess::new(fields, changed)
}

async fn add_learner(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let own = on.member()?;
    let mut endpoint = choose_endpoint(on).await?;
    learner::await_cluster_version(on.cluster, &endpoint.name).await;
    let there = endpoint.members().await?;
    if let Some(found) =
        there.iter().find(|listed| endpoint.names.name_or_peer_url(listed) == own.name)
    {
        if !found.learner {
            let message =
                format!("{} is already a voter (ID {}). Remove it first", own.name, found.id);
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
        learner::await_learner_listed(on.cluster, &endpoint.names, &there, found.id).await;
        // A learner that never started blocks all later adds. Report a change, so that rollback removes it even if this
        // run did not add it.
        return Ok(add_learner_output(&endpoint.names, found.id, &there, found.name.is_empty()));
    }
    let what = format!("adding {} as a learner", own.name);
    let options = Some(MemberAddOptions::new().with_is_learner());
    let answer = call_with_timeout(
        RAFT_CALL_TIMEOUT,
        endpoint.api.client().member_add(peer_urls_for(on, own), options),
    )
    .await;
    let answer =
        answer.map_err(|error| add_learner_failure(&what, &endpoint.names, &there, &error))?;
    let id = answer.member().map(|member| EtcdId(member.id()));
    let id = id.ok_or_else(|| {
        Failure::new(ErrorKind::Other, format!("{what}: etcd's response contains no member"))
    })?;
    let members: Vec<ListedMember> = answer.member_list().iter().map(to_listed_member).collect();
    learner::await_learner_listed(on.cluster, &endpoint.names, &members, id).await;
    Ok(add_learner_output(&endpoint.names, id, &members, true))
}

/// Explains a failure to add a learner, naming any other learner that blocks it. A run adds one learner at a time, so
/// someone else must have added the blocking one.
fn add_learner_failure(
    what: &str,
    names: &MemberNameResolver,
    there: &[ListedMember],
    error: &EtcdCallError,
) -> Failure {
    let failure = error.to_failure(what);
    // etcd derives a new member's ID from its peer URLs and the current second, and reports the ID of a removed member
    // as "not found". A retry in the next second gets another ID.
    if failure.kind == ErrorKind::NotFound {
        let message = format!(
            "{what}: etcd chose the ID of a member that was removed within the same second. Try again"
        );
        return Failure::new(ErrorKind::Conflict, message);
    }
    let Some(other) = there.iter().find(|listed| listed.learner) else { return failure };
    if failure.kind != ErrorKind::TooManyLearners {
        return failure;
    }
    let message = format!(
        "{what}: {} ({}) is a learner that this run did not add, and etcd allows only one at a time. Someone else is \
         changing the membership. Let them finish, or run `etcdctl member remove {}`",
        names.name_or_peer_url(other),
        other.id,
        other.id
    );
    Failure { message, ..failure }
}

async fn promote(
    on: ActionContext<'_>,
    id: EtcdId,
    before: &Value,
) -> Result<CallSuccess, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let what = format!("promoting {id}");
    let there = endpoint.members().await?;
    if let Some(learner) = there.iter().find(|listed| listed.id == id && listed.learner) {
        learner::ensure_promotable(on, &mut endpoint, learner, &what).await?;
    }
    match call_with_timeout(RAFT_CALL_TIMEOUT, endpoint.api.client().member_promote(id.0)).await {
        Ok(_) => Ok(promote_output(id, &there, true)),
        Err(error)
            if error.kind == ErrorKind::Conflict && error.detail.contains(NOT_LEARNER_MESSAGE) =>
        {
            // An earlier attempt may have succeeded after its timeout. Confirm that with a linearizable list.
            let now = endpoint.members().await?;
            let votes = now.iter().any(|listed| listed.id == id && !listed.learner);
            votes
                .then(|| promote_output(id, &now, was_learner(before)))
                .ok_or_else(|| error.to_failure(&what))
        }
        Err(error) if error.kind == ErrorKind::NotFound => {
            let failure = error.to_failure(&what);
            let message = format!("{}: someone else removed the learner", failure.message);
            Err(Failure { message, ..failure })
        }
        Err(error) => Err(error.to_failure(&what)),
    }
}

async fn remove(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let ActionContext { cluster, call } = on;
    let id = member_id_from_call(call)?;
    let what = format!("removing {id}");
    let mut endpoint = connect_to_leader_or_voter(cluster, call).await?;
    let there = endpoint.members().await?;
    let Some(found) = there.iter().find(|listed| listed.id == id) else {
        return Ok(done_without_output(false));
    };
    if !found.learner {
        if call.text("live") == Some("refuse") && follows_leader(on, &endpoint, found).await {
            let message = format!(
                "{} is following the leader again, so it was not removed",
                endpoint.names.name_or_peer_url(found)
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message).before_any_change());
        }
        let live = live_voters(cluster, &endpoint, &there).await;
        let voters = there.iter().filter(|listed| !listed.learner).count();
        if !removal_keeps_quorum(voters, live.len(), live.contains(&id)) {
            let message =
                format!("{what} would break quorum: {} of {voters} voters are up", live.len());
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
    }
    match call_with_timeout(RAFT_CALL_TIMEOUT, endpoint.api.client().member_remove(id.0)).await {
        Ok(_) => Ok(done_without_output(true)),
        Err(EtcdCallError { kind: ErrorKind::NotFound, .. }) => Ok(done_without_output(false)),
        Err(error) => Err(error.to_failure(&what)),
    }
}

/// Whether a member follows a leader. Merely answering is not enough, because a member without data can answer under
/// its ID.
///
/// The caller may add a `following` argument with the IDs of the members that its probes saw following a leader. These
/// are accepted without being asked, which covers a client port that is closed to quorate, and an election in progress.
async fn follows_leader(
    on: ActionContext<'_>,
    endpoint: &ChosenEndpoint,
    listed: &ListedMember,
) -> bool {
    let following = on.call.args.get("following").and_then(Value::as_list).unwrap_or_default();
    following.iter().any(|id| id.as_str().and_then(EtcdId::parse) == Some(listed.id))
        || is_member_live(on.cluster, endpoint, listed).await
}

/// Whether a voter can be removed safely. The removal needs a live majority of the current voters to commit, and must
/// leave a live majority of the rest. `removed_lives` is true if the removed voter is among the `live` ones.
fn removal_keeps_quorum(voters: usize, live: usize, removed_lives: bool) -> bool {
    let quorum = |voters: usize| voters / 2 + 1;
    let left = live - usize::from(removed_lives);
    voters > 1 && live >= quorum(voters) && left >= quorum(voters - 1)
}

async fn live_voters(
    cluster: &Cluster,
    endpoint: &ChosenEndpoint,
    there: &[ListedMember],
) -> BTreeSet<EtcdId> {
    let voters = there.iter().filter(|listed| !listed.learner);
    let asked = voters
        .map(async |listed| is_member_live(cluster, endpoint, listed).await.then_some(listed.id));
    join_all(asked).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests;

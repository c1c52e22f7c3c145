//! `etcd.compact`, `etcd.defragment` and `etcd.disarm_alarm`, which let a full etcd accept writes again. The `leader`
//! and `space` modules have the supporting actions.
//!
//! They must run in this order. The quota applies to the file size, so an alarm that is disarmed before the file
//! shrinks is raised again by the next write.

use std::time::{Duration, Instant};

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions};

use super::in_sync::{ensure_voters_in_sync, wait_for_arg};
use crate::{
    dispatch::action::{
        Action, ActionContext, done_without_output, member_arg, optional_arg, required_arg,
    },
    etcd::client::{
        EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout,
        endpoint_choice::connect_to_leader_or_voter,
    },
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::health::alarm::{CORRUPT, NOSPACE},
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, Role,
        },
        expr::{Type, Value},
    },
};

/// A background compaction counts as finished once the space in use has not fallen for this long. While it runs, etcd
/// removes a thousand keys every few milliseconds.
const COMPACTION_SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long to wait for a member to apply the committed entries before it is defragmented. A member that needs longer
/// may be receiving a snapshot or be cut off from the leader, and is not defragmented.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks of whether a member has caught up.
pub(super) const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a status request to another member during a defragmentation, and the interval between rounds.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the other members may be without a leader during a defragmentation. This is far longer than an election.
const MAX_LEADERLESS_TIME: Duration = Duration::from_secs(20);

pub(super) fn compact_history_action() -> Action {
    let keep = "The number of recent revisions to keep, for clients that read or watch slightly behind. Defaults \
        to 0.";
    let spec = ActionSpec::new(
        "etcd.compact",
        ChangeScope::Store,
        OnResume::Rerun,
        "Compacts the key history, except for the last `keep` revisions, and waits for the compaction to \
         finish.",
    )
    .with_args(vec![optional_arg("keep", ArgType::Int, keep)])
    .with_output(Type::record([("revision", Type::Int)]))
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, compact)
        .with_commands(|_| vec!["etcdctl compact --physical <revision>".into()])
}

async fn compact(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let failed = |error: EtcdCallError| error.to_failure("compacting the history");
    let keep = on.call.int("keep").unwrap_or(0).max(0);
    let revision = endpoint.api.linearizable_read().await.map_err(failed)?.saturating_sub(keep);
    if revision < 1 {
        return Ok(CallSuccess::new([("revision", Value::Int(0))], false));
    }
    let changed = compact_at(&mut endpoint.api, revision).await.map_err(failed)?;
    wait_for_compaction(&mut endpoint.api, revision).await.map_err(failed)?;
    Ok(CallSuccess::new([("revision", Value::Int(revision))], changed))
}

/// Compacts the history up to `revision`. Returns false if it was already compacted.
async fn compact_at(api: &mut EtcdConnection, revision: i64) -> Result<bool, EtcdCallError> {
    let options = CompactionOptions::new().with_physical();
    match call_with_timeout(DATA_DIR_TIMEOUT, api.client().compact(revision, Some(options))).await {
        Ok(_) => Ok(true),
        Err(error) if error.detail.contains("has been compacted") => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until no more space becomes free. A restored database is already marked as compacted, and its history is
/// removed in the background.
///
/// etcd updates the space in use only when it commits, and counts freed pages up to two commits late. A `NOSPACE` alarm
/// stops the writes that would cause those commits, so this repeats the compaction, which commits even if it is refused.
async fn wait_for_compaction(api: &mut EtcdConnection, revision: i64) -> Result<(), EtcdCallError> {
    let mut used = i64::MAX;
    loop {
        compact_at(api, revision).await?;
        compact_at(api, revision).await?;
        let now =
            call_with_timeout(RAFT_CALL_TIMEOUT, api.client().status()).await?.raft_used_db_size();
        if now >= used {
            return Ok(());
        }
        used = now;
        tokio::time::sleep(COMPACTION_SETTLE_TIME).await;
    }
}

pub(super) fn defragment_action() -> Action {
    let id = "The member's ID. The action fails if another member answers, as can happen behind a load balancer.";
    let spec = ActionSpec::new(
        "etcd.defragment",
        ChangeScope::Store,
        OnResume::Rerun,
        "Waits for the member to catch up, then defragments its database to release free space. The member \
         does not respond during defragmentation.",
    )
    .with_args(vec![member_arg(), optional_arg("id", ArgType::Id, id), wait_for_arg()])
    .with_output(Type::record([("bytes", Type::Int), ("freed", Type::Int)]))
    .with_role(Role::Defragment)
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, defragment).with_commands(defragment_commands)
}

async fn defragment(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let what = format!("defragmenting {}", member.name);
    let failed = |error: EtcdCallError| error.to_failure(&what);
    let api =
        EtcdConnection::connect(&on.cluster.etcd, &member.client, true, RAFT_CALL_TIMEOUT).await;
    let mut api = api.map_err(failed)?;
    Box::pin(ensure_voters_in_sync(on)).await?;
    ensure_caught_up(on, &mut api, &member.name).await?;
    let before = api.status().await.map_err(failed)?;
    ensure_expected_member(on, &member.name, before.member_id)?;
    let is_led = before.leader.is_some_and(|leader| leader != before.member_id);
    tokio::select! {
        answer = call_with_timeout(DATA_DIR_TIMEOUT, api.client().defragment()) => answer.map(drop).map_err(failed)?,
        () = Box::pin(wait_for_leader_loss(on, &member.name, is_led)) => {
            let message = format!(
                "{what}: the member does not respond, and the other members have lost their leader. \
                 Defragmentation may still be running"
            );
            return Err(Failure::new(ErrorKind::Unavailable, message));
        }
    }
    let after = api.status().await.map_err(failed)?.db_size;
    let freed = Value::Int((before.db_size - after).max(0));
    Ok(CallSuccess::new([("bytes", Value::Int(after)), ("freed", freed)], after < before.db_size))
}

fn defragment_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    vec![format!("etcdctl --endpoints {} defrag", member.client)]
}

/// Fails if the call has an `id`, and a different member answered.
fn ensure_expected_member(
    on: ActionContext<'_>,
    member: &MemberName,
    answered: EtcdId,
) -> Result<(), Failure> {
    let expected = on.call.text("id").and_then(EtcdId::parse);
    let Some(expected) = expected.filter(|id| *id != answered) else { return Ok(()) };
    let message = format!(
        "{member} was not defragmented: its ID is {expected}, but member {answered} answered at its client URL. If that \
         URL is a load balancer, configure the member's own address instead"
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// Returns once the other members have had no leader for `MAX_LEADERLESS_TIME` while `member` is being defragmented.
/// The step must then fail, because no other repair can start while it waits. `is_led` is true if another member was
/// the leader at the start. If it is false, the timer starts only once another member reports a leader.
async fn wait_for_leader_loss(on: ActionContext<'_>, member: &MemberName, is_led: bool) {
    let etcd = &on.cluster.etcd;
    let mut led = is_led.then(Instant::now);
    while led.is_none_or(|at: Instant| at.elapsed() < MAX_LEADERLESS_TIME) {
        for other in etcd.members.iter().filter(|other| other.name != *member) {
            let Ok(mut api) =
                EtcdConnection::connect(etcd, &other.client, false, LEADER_CHECK_INTERVAL).await
            else {
                continue;
            };
            if api.status_as_user().await.is_ok_and(|status| status.leader.is_some()) {
                led = Some(Instant::now());
                break;
            }
        }
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
    }
}

/// Fails unless the member soon applies all entries committed so far. A lagging member may be receiving a snapshot, and
/// before 3.4.38, 3.5.23 and 3.6.5 a defragmentation at that moment corrupts its data. A member that has caught up is
/// sent no snapshot, so no version check is needed.
async fn ensure_caught_up(
    on: ActionContext<'_>,
    api: &mut EtcdConnection,
    member: &MemberName,
) -> Result<(), Failure> {
    let agreed = connect_to_leader_or_voter(on.cluster, on.call).await?.status.raft_index;
    let began = Instant::now();
    loop {
        let status = api.status().await;
        let status = status
            .map_err(|error| error.to_failure(&format!("reading the applied index of {member}")))?;
        if status.applied_index >= agreed {
            return Ok(());
        }
        if began.elapsed() >= CATCH_UP_TIMEOUT {
            let message = format!(
                "{member} was not defragmented: it is behind the other members (unapplied Raft entries: {}), and \
                 defragmenting a member while it receives a snapshot can corrupt its data. Wait for it to catch up, or \
                 check its peer port and disk, then try again",
                agreed - status.applied_index
            );
            return Err(Failure::new(ErrorKind::NotInSync, message));
        }
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

pub(super) fn disarm_alarm_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.disarm_alarm",
        ChangeScope::Store,
        OnResume::Rerun,
        "Disarms all alarms of the given kind, on every member.",
    )
    .with_args(vec![required_arg(
        "alarm",
        ArgType::Word(&[NOSPACE, CORRUPT]),
        "The kind of alarm.",
    )])
    .with_role(Role::DisarmAlarm);
    Action::new(spec, disarm).with_commands(disarm_alarm_commands)
}

fn disarm_alarm_commands(on: ActionContext<'_>) -> Vec<String> {
    // etcdctl disarms alarms of every kind, and a corrupt member must not accept writes again.
    let is_meant = on.call.text("alarm") == Some(CORRUPT);
    let guard = if is_meant { "" } else { "etcdctl alarm list | grep CORRUPT || " };
    vec![format!("{guard}etcdctl alarm disarm")]
}

async fn disarm(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let kind = if on.call.text("alarm") == Some(CORRUPT) {
        AlarmType::Corrupt
    } else {
        AlarmType::Nospace
    };
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let failed = |error: EtcdCallError| error.to_failure("disarming an alarm");
    let asked = endpoint.api.client().alarm(AlarmAction::Get, kind, None);
    let standing = call_with_timeout(RAFT_CALL_TIMEOUT, asked).await.map_err(failed)?;
    for alarm in standing.alarms() {
        // Use the alarm's own member ID, which may belong to a removed member.
        let mut options = AlarmOptions::new();
        options.with_member(alarm.member_id());
        let disarmed = endpoint.api.client().alarm(AlarmAction::Deactivate, kind, Some(options));
        call_with_timeout(RAFT_CALL_TIMEOUT, disarmed).await.map_err(failed)?;
    }
    Ok(done_without_output(!standing.alarms().is_empty()))
}

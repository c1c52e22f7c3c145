//! `statefulset.open`, `stop`, `start` and `renew`, which act on one member's pod.
//!
//! With `OrderedReady`, a `StatefulSet` removes no pod while another is unready. quorate therefore deletes each pod
//! itself after scaling down.

use std::ops::Range;

use super::{action_spec, set_action};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, member_arg, optional_arg},
    etcd::probe::http_endpoints::check_peer_port,
    kubernetes::statefulset::{
        in_place,
        set::{
            LiveStatefulSet, container_status, ordinal_range, wait_until_unblocked, why_not_running,
        },
        template::PodStartMode,
        volume,
    },
};
use quorate_domain::{
    inventory::Member,
    rules::{
        action::{ArgType, CallSuccess, ChangeScope, Failure, Role},
        expr::{Type, Value},
    },
};

pub(super) fn pod_actions() -> Vec<Action> {
    let open = action_spec(
        "statefulset.open",
        ChangeScope::OwnFiles,
        "Starts a helper pod on the member's volume, if it has one, so that later steps can work on the data as \
         they would on a host.",
    )
    .with_args(vec![member_arg()])
    .with_output(Type::record([("there", Type::Bool)]))
    .undone_by("statefulset.close")
    .with_role(Role::OpenVolume);
    let stop = action_spec(
        "statefulset.stop",
        ChangeScope::Service,
        "Scales the StatefulSet down by this member, which must have the lowest or highest running ordinal, and \
         waits until its pod is gone. If the StatefulSet is held for this member alone, replaces its pod with one in \
         which etcd cannot start instead.",
    )
    .with_args(vec![member_arg()])
    .undone_by("statefulset.start")
    .quiesces_member()
    .fences_member()
    .with_role(Role::Stop);
    let help = "A member whose peer port must respond first. If set, the step does not wait for the new pod.";
    let state_help = "With `down`, the pod is created so that it cannot start without data, and the step does not wait for it.";
    let start = action_spec(
        "statefulset.start",
        ChangeScope::Service,
        "Scales the StatefulSet up by this member, whose ordinal must be adjacent to the running ones. If the \
         StatefulSet is held for this member alone, replaces its pod instead.",
    )
    .with_args(vec![
        member_arg(),
        optional_arg("beside", ArgType::Member, help),
        optional_arg("state", ArgType::Word(&["down"]), state_help),
    ])
    .undone_by("statefulset.stop")
    .starts_member();
    let renew = action_spec(
        "statefulset.renew",
        ChangeScope::Service,
        "Replaces the member's pod if it does not match the StatefulSet's template.",
    )
    .with_args(vec![member_arg()]);
    vec![
        set_action(open, open_member_volume, &["create [pod quorate-POD, on the volume of POD]"]),
        set_action(
            stop,
            self::stop,
            &["patch SET [so that POD does not run etcd]", "delete pod POD"],
        ),
        set_action(
            start,
            self::start,
            &["patch SET [so that POD runs etcd; a stopped pod is replaced]"],
        ),
        set_action(renew, recreate_pod, &["delete pod POD"]),
    ]
}

async fn open_member_volume(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let there = volume::ensure_target_helper_pod(on).await?;
    Ok(CallSuccess::new([("there", Value::Bool(there))], there))
}

/// The range without `ordinal`, or `None` if that would leave a gap.
fn range_without_ordinal(all: Range<u64>, ordinal: u64) -> Option<Range<u64>> {
    if !all.contains(&ordinal) {
        Some(all)
    } else if ordinal + 1 == all.end {
        Some(all.start..ordinal)
    } else {
        (ordinal == all.start).then_some(ordinal + 1..all.end)
    }
}

/// The range with `ordinal`, or `None` if that would leave a gap.
fn range_with_ordinal(all: Range<u64>, ordinal: u64) -> Option<Range<u64>> {
    if all.is_empty() {
        return Some(ordinal..ordinal + 1);
    }
    let is_next = ordinal + 1 >= all.start && ordinal <= all.end;
    is_next.then(|| all.start.min(ordinal)..all.end.max(ordinal + 1))
}

async fn stop(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (set, member) = (LiveStatefulSet::fetch(on.cluster).await?, on.member()?);
    if set.is_held_in_place(on.call.run, member.name.as_str())? {
        let stopped = Box::pin(in_place::stop_pod(on.cluster, on.call.run, member));
        return stopped.await.map(done_without_output);
    }
    let between = || {
        format!("{} cannot be stopped because its ordinal is between two running pods", member.name)
    };
    let to = |all| range_without_ordinal(all, set.ordinal(member)).ok_or_else(between);
    let changed = set.scale(on.call.run, to).await?;
    let set = LiveStatefulSet::fetch(on.cluster).await?;
    if ordinal_range(&set.object).is_empty() {
        // All pods are now stopped, and the survivor's data is replaced next. Keep etcd from starting in any new pod,
        // because starting on the restored data would pass the point of no return.
        set.set_pod_start_mode(on.call.run, PodStartMode::Shut).await?;
    }
    Ok(done_without_output(set.delete_pod(member.name.as_str()).await? || changed))
}

async fn start(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (set, member) = (LiveStatefulSet::fetch(on.cluster).await?, on.member()?);
    // This also checks the hold before any waiting.
    let is_in_place = set.is_held_in_place(on.call.run, member.name.as_str())?;
    let beside = on.call.text("beside").and_then(|name| on.cluster.member(name));
    if let Some(other) = beside {
        // Wait until the running member `other` answers on its peer port. A pod without data exits only if an existing
        // member tells it that the cluster is already bootstrapped. Otherwise two such pods would form a new cluster.
        wait_for_peer_port(on, &set, other).await.map_err(Failure::before_any_change)?;
    }
    set.delete_helper_pod(member, None).await?; // The helper pod may have the volume attached to another node.
    let apart = || {
        format!(
            "{} cannot be started because its ordinal is not adjacent to the running pods",
            member.name
        )
    };
    let to = |all| range_with_ordinal(all, set.ordinal(member)).ok_or_else(apart);
    let create = async |set: &LiveStatefulSet<'_>| {
        if is_in_place {
            set.delete_outdated_pod(member).await
        } else {
            set.scale(on.call.run, to).await
        }
    };
    if on.call.text("state") == Some("down") {
        set.set_pod_start_mode(on.call.run, PodStartMode::Barred).await?;
        return create(&LiveStatefulSet::fetch(on.cluster).await?).await.map(done_without_output);
    }
    let changed = if set.is_joining() {
        create(&set).await?
    } else {
        with_original_template(on, create).await?
    };
    if beside.is_none() {
        wait_for_peer_port(on, &set, member).await?;
    }
    Ok(done_without_output(changed))
}

/// Runs `work` with the original pod template in place, so that the member's new pod needs no rollout later. Afterwards
/// the template is set back to `Barred`, in which a pod without data cannot start.
async fn with_original_template(
    on: ActionContext<'_>,
    work: impl AsyncFnOnce(&LiveStatefulSet<'_>) -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let (run, member) = (on.call.run, on.member()?);
    LiveStatefulSet::fetch(on.cluster).await?.set_pod_start_mode(run, PodStartMode::Own).await?;
    let made = async {
        let set = LiveStatefulSet::fetch(on.cluster).await?;
        let changed = work(&set).await?;
        set.wait_for_pod_creation(member).await.map(|()| changed)
    };
    let made: Result<bool, Failure> = made.await;
    let barred = async {
        LiveStatefulSet::fetch(on.cluster)
            .await?
            .set_pod_start_mode(run, PodStartMode::Barred)
            .await
    }
    .await;
    let has_acted = |failure| Failure { did_nothing: false, ..failure };
    made.and_then(|changed| barred.map(|_| changed)).map_err(has_acted)
}

/// Waits until a member's peer port answers.
async fn wait_for_peer_port(
    on: ActionContext<'_>,
    set: &LiveStatefulSet<'_>,
    member: &Member,
) -> Result<(), Failure> {
    wait_until_unblocked(|| async {
        let Some(pod) = set.find_object("pods", member.name.as_str()).await? else {
            return Ok(Some(format!(
                "the StatefulSet has not created the pod {}. Check the StatefulSet's events",
                member.name
            )));
        };
        let Err(silence) = check_peer_port(on.cluster, member).await else { return Ok(None) };
        let runs = container_status(&pod, set.etcd_container())["state"]["running"].is_object();
        Ok(Some(if runs {
            format!("the peer port of {}: {}", member.name, silence.detail)
        } else {
            why_not_running(&pod)
        }))
    })
    .await
}

async fn recreate_pod(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let replace = async |set: &LiveStatefulSet<'_>| set.delete_outdated_pod(member).await;
    with_original_template(on, replace).await.map(done_without_output)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirements E1, E18 (tests/README.md).
    #[test]
    fn range_changes_only_at_ends() {
        assert_eq!(
            [0, 1, 2, 3].map(|ordinal| range_without_ordinal(0..3, ordinal)),
            [Some(1..3), None, Some(0..2), Some(0..3)]
        );
        assert_eq!(range_without_ordinal(2..3, 2), Some(2..2));
        assert_eq!(
            [0, 1, 2, 3, 4].map(|ordinal| range_with_ordinal(2..3, ordinal)),
            [None, Some(1..3), Some(2..3), Some(2..4), None]
        );
        assert_eq!(range_with_ordinal(0..0, 2), Some(2..3));
    }
}

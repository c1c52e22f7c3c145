//! `statefulset.look`, `hold`, `release`, `set_args`, `reset_args` and `close`, which act on the whole `StatefulSet`.

use super::{action_spec, set_action};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg, required_arg},
    kubernetes::{
        actions::controllers::gitops,
        statefulset::{
            fit,
            hold::HoldAnnotation,
            set::LiveStatefulSet,
            template::{self, PodStartMode},
        },
    },
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure},
    expr::{Type, Value},
};

fn probe_action_spec() -> ActionSpec {
    let in_order = || Type::map(Type::Str);
    action_spec(
        "statefulset.look",
        ChangeScope::Nothing,
        "Fails if the StatefulSet cannot be rebuilt. Returns the order in which its pods can be stopped and \
         started.",
    )
    .with_args(vec![
        optional_arg(
            "around",
            ArgType::Member,
            "The member whose ordinal the stop and start order is measured from.",
        ),
        optional_arg("member", ArgType::Member, "Also fail if this member's pod cannot be replaced on its own."),
    ])
    .with_output(Type::record([
        ("namespace", Type::Str),
        ("name", Type::Str),
        ("held", Type::Bool),
        ("inward", in_order()),
        ("outward", in_order()),
    ]))
}

fn hold_action_spec() -> ActionSpec {
    action_spec(
        "statefulset.hold",
        ChangeScope::Service,
        "Saves the StatefulSet's settings in an annotation, and prevents it from replacing pods or starting pods \
         without data. Suspends etcd-druid if it owns the StatefulSet.",
    )
    .with_args(vec![optional_arg(
        "member",
        ArgType::Member,
        "Hold it for this member alone. Later steps then replace that pod, and never scale the StatefulSet.",
    )])
}

pub(super) fn set_level_actions() -> Vec<Action> {
    let release = action_spec(
        "statefulset.release",
        ChangeScope::Service,
        "Restores the settings that `statefulset.hold` saved. Fails while the StatefulSet is still scaled down.",
    );
    let set_args = action_spec(
        "statefulset.set_args",
        ChangeScope::Service,
        "Configures new pods to join the given members.",
    )
    .with_args(vec![required_arg(
        "initial_cluster",
        ArgType::Text,
        "The `initial_cluster` output of `etcd.member_add_learner`.",
    )])
    .undone_by("statefulset.reset_args");
    let reset_args = action_spec(
        "statefulset.reset_args",
        ChangeScope::Service,
        "Configures new pods not to join any cluster, so that a pod without data does not start.",
    );
    let close = action_spec(
        "statefulset.close",
        ChangeScope::OwnFiles,
        "Removes the helper pods that `statefulset.open` started.",
    );
    vec![
        set_action(probe_action_spec(), probe_stateful_set, &[]),
        set_action(
            hold_action_spec(),
            hold_stateful_set,
            &["patch SET [updateStrategy: OnDelete; original settings saved in an annotation]"],
        ),
        set_action(
            release,
            release_stateful_set,
            &["patch SET [original updateStrategy and template]"],
        ),
        set_action(
            set_args,
            async |on: ActionContext<'_>| {
                set_pod_start_mode(on, on.call.text("initial_cluster")).await
            },
            &[
                "patch SET [initial-cluster-state=existing, initial-cluster as returned by member add]",
            ],
        ),
        set_action(
            reset_args,
            async |on: ActionContext<'_>| set_pod_start_mode(on, None).await,
            &["patch SET [initial-cluster without any of its pods]"],
        ),
        set_action(
            close,
            close_member_volumes,
            &["delete pods -l app.kubernetes.io/name=quorate-volume"],
        ),
    ]
}

/// Checks that the `StatefulSet` can be rebuilt, and returns the order in which to stop its pods (`inward`) and to
/// start them (`outward`). Each is a map whose keys begin with the position in that order, because playbook loops sort
/// by key.
async fn probe_stateful_set(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let set = LiveStatefulSet::fetch(on.cluster).await?;
    if let Some(why) = fit::rebuild_refusal_message(&set, on.cluster).await? {
        return Err(Failure::new(ErrorKind::RefusedByGuard, why));
    }
    if let Some(member) = on.call.text("member").and_then(|name| on.cluster.member(name))
        && let Some(why) = set.replacement_obstacle(on.cluster, member).await?
    {
        let message = format!("StatefulSet {}: {why}", set.named.name);
        return Err(Failure::new(ErrorKind::RefusedByGuard, message));
    }
    let around = on.call.text("around").and_then(|name| on.cluster.member(name));
    let middle = around.map(|member| set.ordinal(member));
    let others = on
        .cluster
        .etcd
        .hosted_members()
        .iter()
        .filter(|member| Some(set.ordinal(member)) != middle);
    let mut others: Vec<_> = others.collect();
    others.sort_by_key(|member| set.ordinal(member).abs_diff(middle.unwrap_or(0)));
    let mut names: Vec<&str> = others.iter().map(|member| member.name.as_str()).collect();
    let turns = |names: &[&str]| {
        Value::map(
            (1..).zip(names).map(|(turn, name)| (format!("{turn}-{name}"), Value::str(*name))),
        )
    };
    let outward = turns(&names);
    names.reverse();
    let fields = [
        ("namespace", Value::str(set.named.namespace.as_str())),
        ("name", Value::str(set.named.name.as_str())),
        ("held", Value::Bool(HoldAnnotation::from_object(&set.object).is_some())),
        ("inward", turns(&names)),
        ("outward", outward),
    ];
    Ok(CallSuccess::new(fields, false))
}

async fn set_pod_start_mode(
    on: ActionContext<'_>,
    joining: Option<&str>,
) -> Result<CallSuccess, Failure> {
    let set = LiveStatefulSet::fetch(on.cluster).await?;
    let only = HoldAnnotation::from_object(&set.object).and_then(|held| held.only);
    let how = match (joining, only) {
        (None, _) => PodStartMode::Barred,
        (Some(all), None) => PodStartMode::Joining(all.into()),
        (Some(all), Some(joiner)) => PodStartMode::Joining(template::admitting_only(&joiner, all)),
    };
    set.set_pod_start_mode(on.call.run, how).await.map(done_without_output)
}

async fn hold_stateful_set(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    LiveStatefulSet::fetch(on.cluster)
        .await?
        .acquire_hold(on.call.run, on.call.text("member"))
        .await
        .map(|()| done_without_output(true))
}

/// Restores the `StatefulSet`'s original settings. Also resumes `GitOps` and etcd-druid if an earlier run paused them and
/// never released the set.
async fn release_stateful_set(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let set = LiveStatefulSet::fetch(on.cluster).await?;
    for earlier in set.superseded_runs(on.call.run) {
        gitops::resume(on, earlier).await?;
        set.resume_druid(earlier).await?;
    }
    set.release_hold(on.call.run, on.cluster.etcd.hosted_members().len())
        .await
        .map(done_without_output)
}

async fn close_member_volumes(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let set = LiveStatefulSet::fetch(on.cluster).await?;
    let closed = on
        .cluster
        .etcd
        .members
        .iter()
        .map(|member| set.delete_helper_pod(member, Some(on.call.run)));
    Ok(done_without_output(futures::future::try_join_all(closed).await?.contains(&true)))
}

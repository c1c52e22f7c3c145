//! The model supports the steps of the shipped rebuild, and its faults behave as documented.

mod lives;

use std::collections::BTreeMap;

use super::*;
use quorate_domain::{
    base::{id::RunId, time::Time},
    rules::{
        action::{Call, CallSuccess, Failure, InterruptedCallStatus},
        expr::Value,
    },
};
use quorate_targets::{Deadline, Depth, Target as _, dispatch::catalogue::catalogue};

// The simulations spend much of their time allocating.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn mk_call(action: &str, args: &[(&str, Value)]) -> Call {
    let args: BTreeMap<String, Value> =
        args.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    Call::new(action, args, RunId(uuid::Uuid::from_u128(77)), Time(5))
}

fn one_minute_deadline() -> Deadline {
    Deadline::after(Duration::from_mins(1))
}

async fn run_action(
    target: &FakeTarget,
    action: &str,
    args: &[(&str, Value)],
) -> Result<CallSuccess, Failure> {
    assert!(catalogue().contains_key(action), "{action} is not a row");
    let call = mk_call(action, args);
    let before = target.before(&call).await?;
    target.act(&call, &before, &one_minute_deadline()).await
}

async fn run_member_action(target: &FakeTarget, action: &str, member: &str) -> CallSuccess {
    run_action(target, action, &[("member", Value::str(member))]).await.unwrap()
}

fn output_text(done: &CallSuccess, field: &str) -> String {
    done.output.get(field).and_then(Value::as_str).unwrap().to_owned()
}

#[tokio::test]
async fn model_supports_rebuild_sequence() {
    let target = FakeTarget::new(["m1", "m2", "m3"]).revision(100).gone("m2").gone("m3");
    assert!(target.voters().is_empty());
    let snapshot = run_member_action(&target, "etcd.snapshot", "m1").await;
    let among = Value::map([("m1", Value::map([("snapshot", snapshot.output.clone())]))]);
    let chosen = run_action(&target, "etcd.choose_survivor", &[("among", among)]).await.unwrap();
    assert_eq!(output_text(&chosen, "member"), "m1");
    let m1 = ("member", Value::str("m1"));
    assert_eq!(
        run_action(&target, "etcd.data_out", &[m1.clone(), ("to", Value::str("old"))])
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Conflict
    );
    run_member_action(&target, "host.service.stop", "m1").await;
    let restore = [
        m1.clone(),
        ("snapshot", Value::str(output_text(&snapshot, "path"))),
        ("to", Value::str("new")),
        ("bump", Value::Int(1000)),
    ];
    let restored = run_action(&target, "etcd.restore", &restore).await.unwrap();
    run_action(&target, "etcd.data_out", &[m1.clone(), ("to", Value::str("old"))]).await.unwrap();
    run_action(&target, "etcd.data_in", &[m1, ("from", Value::str("new"))]).await.unwrap();
    run_member_action(&target, "host.service.start", "m1").await;
    assert_eq!(target.voters(), ["m1".into()]);
    for member in ["m2", "m3"] {
        let name = ("member", Value::str(member));
        let refused = run_action(&target, "host.service.start", std::slice::from_ref(&name))
            .await
            .unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Invalid);
        let added = run_member_action(&target, "etcd.member_add_learner", member).await;
        let id = ("id", Value::str(output_text(&added, "id")));
        let args = Value::map([("initial-cluster-state", Value::str("existing"))]);
        assert_eq!(
            run_action(&target, "etcd.member_promote", std::slice::from_ref(&id))
                .await
                .unwrap_err()
                .kind,
            ErrorKind::NotInSync
        );
        run_action(&target, "host.service.set_args", &[name, ("args", args)]).await.unwrap();
        run_member_action(&target, "host.service.start", member).await;
        run_action(&target, "etcd.member_promote", &[id]).await.unwrap();
        run_member_action(&target, "host.service.reset_args", member).await;
    }
    assert_eq!(target.voters().len(), 3);
    let compared = run_action(&target, "etcd.compare", &[]).await.unwrap();
    assert_eq!(compared.output.get("equal"), Some(&Value::Bool(true)));
    assert_eq!(
        target.cluster_id_and_revision("m3"),
        Some((output_text(&restored, "cluster_id"), 1100))
    );
    assert!(!target.has_leftover_changes("m3"));
    assert_eq!(target.effect_count("etcd.restore"), 1);
}

/// Covers requirement E2 (tests/README.md).
#[tokio::test]
async fn unresponsive_member_is_read_from_copy() {
    let target = FakeTarget::new(["m1", "m2", "m3"])
        .revision(9)
        .gone("m2")
        .gone("m3")
        .with_unresponsive_member("m1");
    let seen = target.assess(Depth::Full, &|| Time(1)).await;
    assert!(seen.members["m1"].client.value().is_none());
    assert!(seen.members["m1"].peer.value().is_some());
    assert!(seen.quorum_read.is_none());
    run_member_action(&target, "host.service.stop", "m1").await;
    let m1 = ("member", Value::str("m1"));
    run_action(&target, "etcd.data_copy", &[m1.clone(), ("to", Value::str("scratch"))])
        .await
        .unwrap();
    run_member_action(&target, "etcd.scratch_start", "m1").await;
    let snapshot =
        run_action(&target, "etcd.snapshot", &[m1, ("of", Value::str("scratch"))]).await.unwrap();
    assert_eq!(snapshot.output.get("revision"), Some(&Value::Int(9)));
    assert!(run_member_action(&target, "etcd.scratch_stop", "m1").await.changed);
    assert!(!run_member_action(&target, "etcd.scratch_stop", "m1").await.changed);
}

#[tokio::test]
async fn outcome_check_follows_injected_faults() {
    let target = FakeTarget::new(["m1", "m2", "m3"])
        .fail_nth_call("host.service.stop", 1, ErrorKind::Tool)
        .hang_nth_call("host.service.stop", 2, FaultTiming::After);
    let call = mk_call("host.service.stop", &[("member", Value::str("m1"))]);
    let before = target.before(&call).await.unwrap();
    assert_eq!(
        target.act(&call, &before, &one_minute_deadline()).await.unwrap_err().kind,
        ErrorKind::Tool
    );
    assert_eq!(
        target.probe(&call, &before).await,
        InterruptedCallStatus::not_done("the member is still running")
    );
    let deadline = one_minute_deadline();
    tokio::select! {
        _ = target.act(&call, &before, &deadline) => unreachable!("it halts"),
        () = target.wait_for_hung_call() => {}
    }
    assert!(
        matches!(target.probe(&call, &before).await, InterruptedCallStatus::Done(done) if done.changed)
    );
    assert_eq!(target.effects(), [("host.service.stop".into(), "m1".into())]);
    assert_eq!(target.calls().len(), 2);
}

#[tokio::test]
async fn network_faults_hide_voters() {
    let target = FakeTarget::new(["m1", "m2", "m3"]).revision(5);
    let seen = target.assess(Depth::Shallow, &|| Time(1)).await;
    assert_eq!(seen.quorum_read.unwrap().voters().count(), 3);
    assert!(target.write_as_client(3));
    target.set_network_isolated(true);
    let seen = target.assess(Depth::Full, &|| Time(1)).await;
    assert!(
        seen.quorum_read.is_none()
            && seen.members.values().all(|member| member.client.value().is_none())
    );
    target.set_network_isolated(false);
    target.set_partitioned(true);
    assert!(!target.write_as_client(1));
    assert!(target.assess(Depth::Full, &|| Time(1)).await.quorum_read.is_none());
}

/// Covers requirement E4 (tests/README.md).
#[tokio::test]
async fn compare_rejects_unexpected_ids() {
    let target = FakeTarget::new(["m1", "m2", "m3"]).revision(5);
    let compared = run_action(&target, "etcd.compare", &[]).await.unwrap().output;
    let first = |field: &str| compared.get(field).and_then(Value::as_list).unwrap().to_vec();
    let (cluster, ids) = (first("cluster_ids").remove(0), first("ids"));
    let stranger = Value::str("00000000000000ff");
    let other = || [&ids[..2], std::slice::from_ref(&stranger)].concat();
    for (cluster, ids, equal) in [
        (cluster.clone(), ids.clone(), true),
        (stranger.clone(), ids.clone(), false),
        (Value::str("no id"), ids.clone(), false),
        (cluster.clone(), ids[..2].to_vec(), false),
        (cluster.clone(), other(), false),
    ] {
        let args = [("cluster_id", cluster), ("ids", Value::list(ids))];
        let compared = run_action(&target, "etcd.compare", &args).await.unwrap();
        assert_eq!(compared.output.get("equal"), Some(&Value::Bool(equal)), "{args:?}");
    }
}

fn stop_m1_call() -> Call {
    mk_call("host.service.stop", &[("member", Value::str("m1"))])
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn faults_fail_hang_or_delay_requests() {
    let (call, brief) = (stop_m1_call(), Duration::from_secs(9));
    let minute = FaultBehavior::Late(Duration::from_mins(1));
    let target = FakeTarget::new(["m1", "m2", "m3"])
        .fault(Fault::new(
            FaultedRequestKind::Before,
            "host.service.stop",
            FaultBehavior::Fails(ErrorKind::Denied),
        ))
        .fault(Fault::new(
            FaultedRequestKind::Probe,
            "host.service.stop",
            FaultBehavior::Fails(ErrorKind::Other),
        ))
        .fault(
            Fault::new(
                FaultedRequestKind::Probe,
                "host.service.stop",
                FaultBehavior::Hangs(FaultTiming::Before),
            )
            .on_nth_call(2),
        )
        .fault(Fault::on_first_probe(minute.clone()))
        .fault(Fault::on_first_probe(FaultBehavior::Fails(ErrorKind::Timeout)).on_nth_call(2))
        .fault(Fault::on_first_probe(FaultBehavior::Hangs(FaultTiming::Before)).on_nth_call(3));
    assert_eq!(target.before(&call).await.unwrap_err().kind, ErrorKind::Denied);
    let before = target.before(&call).await.unwrap();
    assert!(matches!(target.probe(&call, &before).await, InterruptedCallStatus::Unknown(_)));
    let hangs = tokio::time::timeout(brief, target.probe(&call, &before)).await;
    assert!(hangs.is_err());
    assert!(matches!(target.probe(&call, &before).await, InterruptedCallStatus::NotDone { .. }));
    let began = Instant::now();
    assert!(target.assess(Depth::Full, &|| Time(1)).await.quorum_read.is_some());
    assert_eq!(began.elapsed(), Duration::from_mins(1));
    let nobody = target.assess(Depth::Full, &|| Time(1)).await;
    assert!(nobody.quorum_read.is_none() && nobody.members["m1"].process.value().is_none());
    let hangs = tokio::time::timeout(brief, target.assess(Depth::Full, &|| Time(1))).await;
    assert!(hangs.is_err());
    let target = target.fault(Fault::new(FaultedRequestKind::Act, "host.service.stop", minute));
    let failure = target.act(&call, &before, &Deadline::after(brief)).await.unwrap_err();
    assert_eq!((failure.kind, failure.still_running), (ErrorKind::Timeout, false));
    assert_eq!(target.effect_count("host.service.stop"), 1, "the answer was late, not the effect");
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn injected_panic_respects_its_moment() {
    for moment in [FaultTiming::Before, FaultTiming::After] {
        let target = FakeTarget::new(["m1", "m2", "m3"]).fault(Fault::new(
            FaultedRequestKind::Act,
            "host.service.stop",
            FaultBehavior::Panics(moment),
        ));
        let (copy, call) = (target.clone(), stop_m1_call());
        let act =
            tokio::spawn(
                async move { copy.act(&call, &Value::Null, &one_minute_deadline()).await },
            );
        assert!(act.await.unwrap_err().is_panic());
        let effects = target.effect_count("host.service.stop");
        assert_eq!(effects, usize::from(moment == FaultTiming::After));
    }
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lagging_action_locks_member_until_done() {
    let lags = FaultBehavior::Lags(Duration::from_secs(150));
    let target = FakeTarget::new(["m1", "m2", "m3"]).fault(Fault::new(
        FaultedRequestKind::Act,
        "host.service.stop",
        lags,
    ));
    let call = stop_m1_call();
    let before = target.before(&call).await.unwrap();
    let failure = target.act(&call, &before, &one_minute_deadline()).await.unwrap_err();
    assert!(failure.still_running, "{failure}");
    let start = mk_call("host.service.start", &[("member", Value::str("m1"))]);
    let locked = target.act(&start, &Value::Null, &one_minute_deadline()).await.unwrap_err();
    assert!(locked.still_running && target.is_member_running("m1"), "{locked}");
    assert!(
        matches!(target.probe(&call, &before).await, InterruptedCallStatus::Done(done) if done.changed)
    );
    assert!(!target.is_member_running("m1"), "it took effect behind everybody's back");
    assert_eq!(target.effects(), [("host.service.stop".into(), "m1".into())]);
}

#[tokio::test]
async fn changed_wal_makes_start_unknown() {
    let target = FakeTarget::new(["m1", "m2", "m3"]).stopped("m1");
    let start = mk_call("host.service.start", &[("member", Value::str("m1"))]);
    let before = target.before(&start).await.unwrap();
    assert!(matches!(target.probe(&start, &before).await, InterruptedCallStatus::NotDone { .. }));
    target.modify_wal("m1");
    assert!(matches!(target.probe(&start, &before).await, InterruptedCallStatus::Unknown(_)));
}

#[tokio::test]
async fn taint_on_running_machine_is_a_violation() {
    let target = FakeTarget::new(["m1"]).nodes(["n4"]).with_power(["n4"]);
    let key = Value::str("node.kubernetes.io/out-of-service");
    let taint = [("node", Value::str("n4")), ("key", key)];
    let host = [("host", Value::str("h-n4"))];
    run_action(&target, "power.off", &host).await.unwrap();
    run_action(&target, "kubernetes.taint", &taint).await.unwrap();
    assert_eq!(target.violations().len(), 0);
    run_action(&target, "power.on", &host).await.unwrap();
    assert_eq!(target.violations().len(), 1);
    run_action(&target, "kubernetes.taint", &taint).await.unwrap();
    assert_eq!(target.violations().len(), 2);
}

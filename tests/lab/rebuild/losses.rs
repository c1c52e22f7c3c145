//! Recorded loss bounds contain the writes that clients really lost.
//!
//! Every rebuild test ends with [`assert_loss_records_accurate`]. These are the cases in which a record is most likely
//! to be wrong.

use std::time::Duration;

use quorate::domain::base::time::Time;
use serde_json::{Value, json};

use crate::{
    harness::{
        AckedWrite, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        QuorateSetup, SlowLink, eventually, eventually_some,
    },
    rebuild::abandoned::etcdctl,
    steps::{
        CLUSTER, assert_rebuilt, auto_mode_setup, await_healthy_at_revision, await_member_at,
        await_revision, await_run, await_verdict, cli_stdout, cluster_view, send_quorum_alert,
        step_output,
    },
};

/// A longer grace period. A member whose client port does not respond delays each probe by the full timeout.
const SLOW_PROBE_GRACE: &str = "{for: 4s, samples: 3, max_gap: 4s}";

/// Checks every loss record against this test's acknowledged writes and the keys that remain.
#[track_caller]
pub(crate) fn assert_loss_records_accurate(etcd: &LabEtcd, quorate: &LabQuorate) {
    let losses = quorate.get("losses").json()["items"].clone();
    let has_bounds = |loss: &&Value| !is_old_majority_loss(loss) && !is_lost_history_loss(loss);
    for loss in losses.as_array().into_iter().flatten().filter(has_bounds) {
        let run = quorate.get(&format!("runs/{}", loss["run"].as_str().unwrap())).json();
        let is_forced = !step_output(&run, "rebuild.choose").is_null();
        let choose = if is_forced { "rebuild.choose" } else { "choose" };
        let old = step_output(&run, choose)["cluster_id"].clone();
        let old = u64::from_str_radix(old.as_str().unwrap(), 16).unwrap();
        let acks = etcd.write_log().acks();
        let acks: Vec<&AckedWrite> = acks.iter().filter(|ack| ack.cluster == old).collect();
        assert_loss_record_accurate(loss, &acks, etcd.write_log().unacknowledged_count());
        assert_retained_writes_present(etcd, loss, &acks);
    }
}

/// Whether a record is about writes that the replaced members accepted after a rebuild. It has no bounds to test.
fn is_old_majority_loss(loss: &Value) -> bool {
    loss.to_string().contains("the replaced members formed a cluster again")
}

/// Whether a record is about an election among emptied members. It has no run, and no upper bound to test.
fn is_lost_history_loss(loss: &Value) -> bool {
    loss.to_string().contains("most voters lost their data and then elected a leader")
}

/// Waits for the `count`th loss record, and asserts that it has no upper bound and that the metrics show it.
#[track_caller]
pub(crate) fn await_unbounded_loss(quorate: &LabQuorate, count: u8) -> Value {
    let labels = [("cluster", CLUSTER)];
    eventually(GENEROUS_TIMEOUT, "the loss is counted", || {
        quorate.metric("quorate_data_loss_events_total", &labels) == Some(count.into())
    });
    assert_eq!(quorate.metric("quorate_data_loss_possible", &labels), Some(1.0));
    let upper = quorate.metric("quorate_data_loss_revisions", &[labels[0], ("bound", "upper")]);
    assert_eq!(upper, Some(f64::INFINITY));
    let losses = quorate.get("losses").json()["items"].clone();
    let loss = losses.as_array().unwrap().iter().max_by_key(|loss| loss["id"].as_str()).unwrap();
    assert!(loss["upper"].is_null() && loss["state"] == "possible", "{loss:#}");
    loss.clone()
}

#[track_caller]
fn assert_loss_record_accurate(loss: &Value, acks: &[&AckedWrite], untold: u64) {
    let kept = loss["retained_revision"].as_i64().unwrap();
    let missing: Vec<&&AckedWrite> = acks.iter().filter(|ack| ack.revision > kept).collect();
    let truth = missing.len() as u64;
    let (lower, upper) = (loss["lower"].as_u64().unwrap(), loss["upper"].as_u64());
    let time = |key: &str| loss[key].as_str().map(|time| time.parse::<Time>().unwrap());
    let (from, until) = (time("from"), time("until"));
    assert!(lower <= truth + untold, "{truth} writes are missing, and {untold} untold: {loss:#}");
    assert!(upper.is_none_or(|upper| truth <= upper), "{truth} writes are missing: {loss:#}");
    let is_within = |ack: &AckedWrite| {
        from.is_none_or(|from| ack.acked >= from) && until.is_none_or(|until| ack.sent <= until)
    };
    let outside: Vec<_> = missing.iter().filter(|ack| !is_within(ack)).collect();
    assert!(outside.is_empty(), "lost outside of the window: {outside:#?}\n{loss:#}");
    let is_none = loss["state"] == "none";
    assert!(!is_none || (truth, upper) == (0, Some(0)), "{truth} writes are missing: {loss:#}");
}

/// Asserts that every acknowledged write up to the retained revision is still present.
#[track_caller]
fn assert_retained_writes_present(etcd: &LabEtcd, loss: &Value, acks: &[&AckedWrite]) {
    let kept = loss["retained_revision"].as_i64().unwrap();
    let what = format!("whatever the record does not name is there: {loss:#}");
    eventually(GENEROUS_TIMEOUT, &what, || {
        let Some(keys) = etcd.member_names().find_map(|name| etcd.keys(name, "")) else {
            return false;
        };
        acks.iter().filter(|ack| ack.revision <= kept).all(|ack| keys.contains(&ack.key))
    });
}

#[track_caller]
fn only_loss_record(quorate: &LabQuorate) -> Value {
    let losses = quorate.get("losses").json()["items"].clone();
    assert_eq!(losses.as_array().map(Vec::len), Some(1), "{losses:#}");
    losses[0].clone()
}

/// Only quorate's connections to the client ports fail. Clients keep writing, and the majority is lost later. The loss
/// record must cover the writes that quorate never saw.
/// Covers requirements E1, E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn loss_covers_unobserved_writes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let lines: Vec<SlowLink> =
        etcd.members().iter().map(|member| SlowLink::proxy_to(&member.client)).collect();
    let mut setup = auto_mode_setup(&etcd)
        .with_grace_period(SLOW_PROBE_GRACE)
        .set("/watch/timeout", json!("1s"));
    for (n, line) in lines.iter().enumerate() {
        setup = setup.set(&format!("/clusters/0/etcd/members/{n}/client"), json!(line.url()));
    }
    let quorate = setup.start();
    let revision = etcd.put_many("m1", "k", 100);
    await_member_at(&etcd, "m3", revision);
    await_healthy_at_revision(&quorate, revision);
    // The delay exceeds the probe timeout. It must not be much longer, because a stopping member waits for its open
    // connections.
    for line in &lines {
        line.set_delay(Duration::from_secs(5));
    }
    eventually(GENEROUS_TIMEOUT, "quorate sees that it sees nothing", || {
        cluster_view(&quorate)["verdict"] != "healthy"
    });
    etcd.pause("m3");
    etcd.put_many(&await_leader_except(&etcd, "m3"), "unseen", 300);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.resume("m3");
    // The proxy still accepts connections for a dead member, so switch back to the members' own ports.
    quorate.edit_config(|config| {
        for (n, member) in etcd.members().iter().enumerate() {
            config["clusters"][0]["etcd"]["members"][n]["client"] = json!(member.client);
        }
    });
    eventually(GENEROUS_TIMEOUT, "the way is back", || quorate.log().contains("changed: etcd"));
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);
    let loss = only_loss_record(&quorate);
    assert!(loss["upper"].as_u64() >= Some(300), "{loss:#}");
    assert_eq!(loss["state"], "possible");
}

/// After an idle period, hundreds of writes arrive between two probes and are lost with the majority. The loss record's
/// upper bound must include them.
/// Covers requirement E1 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn loss_covers_final_write_burst() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).set("/watch/every", json!("10s")).start();
    let revision = etcd.put_many("m1", "k", 100);
    await_member_at(&etcd, "m3", revision);
    await_healthy_at_revision(&quorate, revision);
    etcd.pause("m3");
    etcd.put_many(&await_leader_except(&etcd, "m3"), "burst", 250);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.resume("m3");
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);
    let loss = only_loss_record(&quorate);
    assert!(loss["upper"].as_u64() >= Some(250), "{loss:#}");
}

/// `m3` missed the latest writes, and the other two voters are lost. Only a learner has every write, so the rebuild
/// must request approval and name that learner, even in `auto` mode.
/// Covers requirements E1, E12 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn writes_only_on_learner_need_approval() {
    let etcd = LabEtcdBuilder::with_members(4).start();
    let revision = etcd.put_many("m1", "k", 100);
    let id = format!("{:x}", etcd.status("m4").unwrap().id);
    let done = |args: &[&str]| etcdctl(&etcd, args).is_ok();
    eventually(GENEROUS_TIMEOUT, "m4 is removed", || done(&["member", "remove", &id]));
    eventually(GENEROUS_TIMEOUT, "m4 has ended", || etcd.pid("m4").is_none());
    etcd.wipe("m4");
    let peers = format!("--peer-urls={}", etcd.member("m4").peer);
    eventually(GENEROUS_TIMEOUT, "m4 learns", || {
        done(&["member", "add", "m4", "--learner", &peers])
    });
    etcd.start_with("m4", &["--initial-cluster-state=existing"]);
    let setup = auto_mode_setup(&etcd)
        .with_grace_period(SLOW_PROBE_GRACE)
        .set("/watch/timeout", json!("1s"));
    let quorate = setup.start();
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m3");
    let revision = etcd.put_many(&await_leader_except(&etcd, "m3"), "late", 50);
    await_member_at(&etcd, "m4", revision);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.start("m3");
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    let page = cli_stdout(&quorate, &["runs", run["id"].as_str().unwrap()]);
    let told = format!("learner m4 holds revision {revision}");
    assert!(page.contains(&told), "{told} is not told:\n{page}");
    assert!(page.contains("m4 is a learner: this run neither"), "{page}");
    assert_eq!(etcd.count_keys("m4", "late"), Some(50));
}

/// Between two probes that find no quorum, the majority returns, accepts writes and is lost with them.
/// Covers requirements E1, E5 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn loss_covers_quorum_between_probes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).set("/watch/every", json!("10s")).start();
    let revision = etcd.put_many("m1", "k", 100);
    await_member_at(&etcd, "m3", revision);
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m1");
    etcd.kill9("m2");
    await_verdict(&quorate, "lost");
    let looked_at = || cluster_view(&quorate)["looked_at"].clone();
    let first = looked_at();
    etcd.pause("m3");
    etcd.start("m1");
    etcd.start("m2");
    etcd.put_many(&await_leader_except(&etcd, "m3"), "between", 50);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.resume("m3");
    assert_eq!(looked_at(), first, "nobody looked meanwhile");
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);
    let loss = only_loss_record(&quorate);
    assert!(loss["upper"].as_u64() >= Some(50), "{loss:#}");
}

/// The partitioned leader still claims leadership, while the others elect a new one, commit writes and are lost. The
/// loss record must not conclude that nothing was lost because the survivor was the leader.
/// Covers requirements E1, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn that_the_survivor_led_proves_nothing() {
    let test = "rebuild::losses::that_the_survivor_led_proves_nothing";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let quorate = auto_mode_setup(&etcd).start();
        let revision = etcd.put_many("m1", "k", 100);
        await_healthy_at_revision(&quorate, revision);
        let leader = etcd.wait_leader();
        await_member_at(&etcd, &leader, revision);
        let others: Vec<&str> = etcd.member_names().filter(|name| *name != leader).collect();
        hosts.cut_peer_port(leader[1..].parse().unwrap());
        eventually_some(GENEROUS_TIMEOUT, "the others take writes", || {
            others.iter().find_map(|name| etcd.try_write_key(name, "behind its back"))
        });
        etcd.put_many(&await_leader_among(&etcd, &others), "behind", 30);
        for name in &others {
            etcd.destroy(name);
        }
        hosts.heal_partitions();
        send_quorum_alert(&quorate);
        await_verdict(&quorate, "lost");
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 100);
        let loss = only_loss_record(&quorate);
        assert_eq!(loss["survivor"], json!(leader));
        assert_ne!(loss["upper"], json!(0), "{loss:#}");
    });
}

/// Waits until a member other than `frozen` is leader and accepts a write, and returns its name.
#[track_caller]
pub(crate) fn await_leader_except(etcd: &LabEtcd, frozen: &str) -> String {
    let others: Vec<&str> = etcd.member_names().filter(|name| *name != frozen).collect();
    await_leader_among(etcd, &others)
}

/// Waits until one of `members` is leader and accepts a write, and returns its name.
#[track_caller]
fn await_leader_among(etcd: &LabEtcd, members: &[&str]) -> String {
    eventually_some(GENEROUS_TIMEOUT, "one of them leads", || {
        let leads = |name: &&&str| {
            etcd.status(name).is_some_and(|status| status.leader == Some(status.id))
                && etcd.try_write_key(name, "leads").is_some()
        };
        members.iter().find(leads).map(|name| (*name).to_owned())
    })
}

#[test]
#[ignore = "tier: full"]
fn unwritten_cluster_reports_no_certain_loss() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).set("/clusters/0/mode", json!("propose")).start();
    await_healthy_at_revision(&quorate, 1);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    cli_stdout(
        &quorate,
        &["approve", run["id"].as_str().unwrap(), "--reason", "both disks failed"],
    );
    await_run(&quorate, &["succeeded"]);
    let loss = quorate.get("losses").json()["items"][0].clone();
    assert!(loss["lower"] == 0 && loss["from"].is_string(), "{loss:#}");
}

/// Two wiped members start under their old IDs, as the pods of a `StatefulSet` do, and elect the lagging survivor.
/// quorate must record the loss although it ran no rebuild.
#[test]
#[ignore = "tier: full"]
fn election_of_lagging_survivor_is_recorded() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).start();
    let kept = etcd.put_many("m1", "k", 20);
    await_member_at(&etcd, "m3", kept);
    await_healthy_at_revision(&quorate, kept);
    etcd.stop("m3");
    etcd.wait_leader();
    await_revision(&quorate, etcd.put_many("m1", "lost", 30));
    etcd.destroy("m1");
    etcd.destroy("m2");
    await_verdict(&quorate, "lost");
    etcd.start("m1");
    etcd.start("m2");
    etcd.start("m3");
    let loss = await_unbounded_loss(&quorate, 1);
    assert!(loss["lower"].as_u64() >= Some(30), "{loss:#}");
    assert!(cli_stdout(&quorate, &["losses"]).contains(CLUSTER));
}

/// After a rebuild, the old majority serves while quorate is down. When quorate later moves their data aside, it must
/// notice the newer raft term there and record a loss.
#[test]
#[ignore = "tier: full"]
fn unseen_old_majority_writes_are_recorded() {
    let etcd = LabEtcdBuilder::with_members(5).start();
    let revision = etcd.put_many("m1", "k", 20);
    let mut quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let data = |name: &str| etcd.member(name).data.clone();
    let swap = |name: &str, out: &str, back: &str| {
        std::fs::rename(data(name), etcd.dir().join(format!("{out}-{name}"))).unwrap();
        std::fs::rename(etcd.dir().join(format!("{back}-{name}")), data(name)).ok();
    };
    let old = ["m3", "m4", "m5"];
    for name in old {
        etcd.kill9(name);
        swap(name, "old", "none");
    }
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    quorate.sigterm();

    for name in old {
        etcd.stop(name);
        swap(name, "new", "old");
    }
    for name in old {
        etcd.start(name);
    }
    eventually(GENEROUS_TIMEOUT, "the old majority takes a write", || {
        etcd.put("m5", "late", "v").is_ok()
    });
    for name in old {
        etcd.stop(name);
    }
    for name in ["m3", "m4"] {
        swap(name, "old", "new");
        etcd.start(name);
    }
    eventually(GENEROUS_TIMEOUT, "the new cluster has a quorum", || {
        etcd.put("m1", "k-new", "v").is_ok()
    });
    let listed = etcd.member_list("m1").unwrap();
    let gone = listed.iter().find(|member| member.name == "m5").unwrap().id;
    crate::membership::replacement::etcdctl_member(&etcd, &["remove", &format!("{gone:x}")]);
    quorate.start();
    await_verdict(&quorate, "healthy");
    let rejoin = [
        "run",
        "etcd-rejoin-member",
        "--cluster",
        CLUSTER,
        "--set",
        "member=m5",
        "--reason",
        "it is back",
    ];
    eventually(GENEROUS_TIMEOUT, "the rejoin is accepted", || quorate.cli(&rejoin).code == 0);
    await_run(&quorate, &["succeeded"]);
    let loss = await_unbounded_loss(&quorate, 2);
    assert!(
        is_old_majority_loss(&loss)
            && loss["locations"][0].to_string().contains("m5/data/.quorate"),
        "{loss:#}"
    );
}

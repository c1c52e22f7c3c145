//! Members that someone adds by hand, and that `etcd.members` does not list.

use serde_json::{Value, json};

use super::replacement::{etcdctl_member, long_grace_setup, send_members_down_alert};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate, QuorateSetup,
        eventually,
    },
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, assert_no_repair_starts, assert_rebuilt, attest, await_decision_reason,
        await_healthy_at_revision, await_run, await_verdict, cli_stdout, cluster_view,
        send_quorum_alert,
    },
};

/// Starts a quorate in `auto` mode that lists every host but only the first `listed` members, and has seen 50 keys.
fn start_listing(etcd: &LabEtcd, setup: QuorateSetup, listed: usize) -> LabQuorate {
    let mut quorate = setup.write_without_starting();
    quorate.edit_config(|config| {
        config["clusters"][0]["etcd"]["members"].as_array_mut().unwrap().truncate(listed);
    });
    quorate.start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 50));
    quorate
}

fn members(quorate: &LabQuorate) -> Vec<Value> {
    cluster_view(quorate)["members"].as_array().cloned().unwrap_or_default()
}

#[track_caller]
fn await_member(quorate: &LabQuorate, name: &str, field: &str, value: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("{name} has the {field} {value}"), || {
        members(quorate).iter().any(|member| member["name"] == name && member[field] == value)
    });
}

#[track_caller]
fn remove_by_hand(etcd: &LabEtcd, name: &str) {
    etcdctl_member(etcd, &["remove", &format!("{:x}", etcd.status(name).unwrap().id)]);
    eventually(GENEROUS_TIMEOUT, "the member has exited", || etcd.pid(name).is_none());
}

#[track_caller]
fn add_by_hand(etcd: &LabEtcd, name: &str) {
    etcd.wipe(name);
    etcdctl_member(etcd, &["add", name, &format!("--peer-urls={}", etcd.member(name).peer)]);
    let joined = etcd.members().iter().filter(|member| member.name.as_str() <= name);
    let peers: Vec<_> = joined.map(|member| format!("{}={}", member.name, member.peer)).collect();
    let cluster = format!("--initial-cluster={}", peers.join(","));
    etcd.start_with(name, &["--initial-cluster-state=existing", &cluster]);
}

/// A loopback address matches no host, so these members are probed but cannot be repaired.
#[test]
#[ignore = "tier: ci"]
fn added_voters_are_probed() {
    let etcd = LabEtcdBuilder::with_members(5).start();
    remove_by_hand(&etcd, "m5");
    remove_by_hand(&etcd, "m4");
    let quorate = start_listing(&etcd, long_grace_setup(&etcd), 3);
    for name in ["m4", "m5"] {
        add_by_hand(&etcd, name);
        await_member(&quorate, &etcd.member(name).peer, "state", "alive");
    }
    await_verdict(&quorate, "healthy");
    let view = cluster_view(&quorate);
    assert!(view["reason"].to_string().contains("all 5 voters"), "{view:#}");
    assert!(view["warnings"].to_string().contains("no entry of `hosts` matches"), "{view:#}");

    remove_by_hand(&etcd, "m5");
    eventually(GENEROUS_TIMEOUT, "m5 is forgotten", || members(&quorate).len() == 4);
    await_verdict(&quorate, "healthy");
}

/// `m4` has no host, and may have writes that `m1` lacks. quorate must know that it runs even after a restart.
#[test]
#[ignore = "tier: full"]
fn voter_without_host_holds_back_rebuild() {
    let etcd = LabEtcdBuilder::with_members(4).start();
    let mut quorate = start_listing(&etcd, long_grace_setup(&etcd), 3);
    let url = etcd.member("m4").peer.as_str();
    quorate.kill9();
    etcd.destroy("m2");
    etcd.destroy("m3");
    quorate.start();
    await_verdict(&quorate, "lost");
    await_member(&quorate, url, "state", "alive");
    send_quorum_alert(&quorate);
    await_decision_reason(&quorate, "permanence");
    let refused = quorate.cli(&["attest", CLUSTER, url, "--gone", "--despite-data", "--reason=x"]);
    assert!(refused.stderr.contains("is alive"), "{}", refused.stderr);
    assert_no_repair_starts(&etcd, &quorate);

    etcd.stop("m4");
    await_member(&quorate, url, "state", "unknown");
    attest(&quorate, &[url]);
    approve(&quorate, &await_run(&quorate, &["awaiting_approval"]));
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.member_list("m1").map(|listed| listed.len()), Some(3));
    assert_eq!(etcd.count_keys("m3", "k"), Some(50));
    eventually(GENEROUS_TIMEOUT, "m4 is forgotten", || members(&quorate).len() == 3);
}

/// While quorum is lost, the entry of `m3` leads to another cluster for a time. Its members must not stay behind.
#[test]
#[ignore = "tier: full"]
fn other_cluster_is_not_discovered() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let other = LabEtcdBuilder::with_members(3).start();
    let mut quorate = start_listing(&etcd, long_grace_setup(&etcd), 3);
    let point_m3_at = |quorate: &mut LabQuorate, cluster: &LabEtcd| {
        quorate.edit_config(|config| {
            config["clusters"][0]["etcd"]["members"][2]["client"] =
                json!(cluster.member("m3").client);
        });
        quorate.sighup_and_await_log("the configuration was reloaded");
    };
    etcd.destroy("m1");
    etcd.destroy("m2");
    await_verdict(&quorate, "lost");
    point_m3_at(&mut quorate, &other);
    eventually(GENEROUS_TIMEOUT, "the other cluster is seen", || {
        cluster_view(&quorate).to_string().contains("another member is responding")
    });
    point_m3_at(&mut quorate, &etcd);
    await_member(&quorate, "m3", "state", "alive");
    await_verdict(&quorate, "lost");
    assert_eq!(members(&quorate).len(), 3);
}

/// The only survivor is not listed, and quorate restarts while quorum is lost.
#[test]
#[ignore = "tier: full"]
fn rebuild_starts_from_discovered_member() {
    let test = "membership::added::rebuild_starts_from_discovered_member";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let setup = long_grace_setup(&etcd).with_agents_in_namespaces(hosts);
        let mut quorate = start_listing(&etcd, setup, 2);
        await_member(&quorate, "m3", "host", "h3");
        quorate.kill9();
        etcd.destroy("m1");
        etcd.destroy("m2");
        quorate.start();
        await_verdict(&quorate, "lost");
        send_quorum_alert(&quorate);
        let request = await_run(&quorate, &["awaiting_approval"]);
        assert_eq!(request["ask"]["survivor"], "m3");
        assert!(request["ask"]["why"].to_string().contains("m3 on h3"), "{request:#}");
        approve(&quorate, &request);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 50);
    });
}

/// The discovered member is out of the member list for a part of the rebuild, and must not be forgotten then.
#[test]
#[ignore = "tier: full"]
fn rebuild_fences_discovered_member_and_adds_it_back() {
    let test = "membership::added::rebuild_fences_discovered_member_and_adds_it_back";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let setup = long_grace_setup(&etcd).with_agents_in_namespaces(hosts);
        let quorate = start_listing(&etcd, setup, 2);
        await_member(&quorate, "m3", "host", "h3");
        etcd.destroy("m2");
        etcd.destroy("m3");
        send_quorum_alert(&quorate);
        approve(&quorate, &await_run(&quorate, &["awaiting_approval"]));
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 50);
        await_member(&quorate, "m3", "host", "h3");
    });
}

#[test]
#[ignore = "tier: ci"]
fn discovered_member_is_replaced_until_removed() {
    let test = "membership::added::discovered_member_is_replaced_until_removed";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let setup = long_grace_setup(&etcd).with_agents_in_namespaces(hosts);
        let quorate = start_listing(&etcd, setup, 2);
        await_member(&quorate, "m3", "host", "h3");
        etcd.destroy("m3");
        send_members_down_alert(&quorate);
        let request = await_run(&quorate, &["awaiting_approval"]);
        assert_eq!(request["playbook"], "etcd-replace-member");
        approve(&quorate, &request);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 50);

        remove_by_hand(&etcd, "m3");
        eventually(GENEROUS_TIMEOUT, "m3 is forgotten", || members(&quorate).len() == 2);
        await_verdict(&quorate, "healthy");
    });
}

/// `h3` is first one of two hosts with the member's address, and then has no data where `etcd.data_dir` says.
#[test]
#[ignore = "tier: full"]
fn doubtful_host_is_not_used() {
    HostNamespaces::run_test(3, "membership::added::doubtful_host_is_not_used", |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let twin = json!({"address": etcd.member("m3").address, "transport": "local"});
        let setup = long_grace_setup(&etcd).with_agents_in_namespaces(hosts);
        let mut quorate = start_listing(&etcd, setup.set("/clusters/0/hosts/twin", twin), 2);
        let await_no_host = |quorate: &LabQuorate, why: &str| {
            eventually(GENEROUS_TIMEOUT, why, || {
                cluster_view(quorate)["warnings"].to_string().contains(why)
            });
            await_member(quorate, &etcd.member("m3").peer, "state", "alive");
        };
        await_no_host(&quorate, "the hosts h3 and twin share its address");

        quorate.edit_config(|config| {
            let cluster = &mut config["clusters"][0];
            cluster["hosts"].as_object_mut().unwrap().remove("twin");
            for (index, member) in etcd.members()[..2].iter().enumerate() {
                cluster["etcd"]["members"][index]["data_dir"] = json!(member.data);
            }
            cluster["etcd"]["data_dir"] = json!(etcd.member("m1").data);
        });
        quorate.sighup_and_await_log("the configuration was reloaded");
        await_no_host(&quorate, "h3 has not shown it as a voter with its data");
        assert!(cli_stdout(&quorate, &["clusters", CLUSTER]).contains("healthy"));
    });
}

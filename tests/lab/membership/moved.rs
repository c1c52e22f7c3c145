//! A lost member is replaced on another host.

use std::process::Command;

use serde_json::{Value, json};

use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        Machines, QUORATE_BINARY, eventually,
    },
    membership::{
        disks::{assert_refused_for_disk_space, inflate_database_size},
        replacement::{
            long_grace_setup, remove_m3, send_members_down_alert, start_healthy_cluster,
        },
    },
    steps::{
        CLUSTER, attest, auto_mode_setup, await_healthy_at_revision, await_incident_closed,
        await_run, await_verdict, cli_stdout, incidents, member_and_cluster_ids, member_pids, runs,
        step_output, step_state_at,
    },
};

/// Points the inventory entry of `m3` at the URLs and data directory of `m3` in `there`, and reloads the configuration.
#[track_caller]
fn repoint_m3_inventory(quorate: &mut LabQuorate, there: &LabEtcd) {
    let new = there.member("m3");
    let command = |verb: &str| json!([LabEtcd::service_script(), there.dir(), verb, "${member}"]);
    let plain = |url: &str| url.replace("https:", "http:");
    let verbs = ["start", "stop", "status", "mask", "unmask"];
    let commands: serde_json::Map<String, Value> =
        verbs.iter().map(|verb| ((*verb).to_owned(), command(verb))).collect();
    quorate.edit_config(|config| {
        let cluster = &mut config["clusters"][0];
        cluster["hosts"]["h9"] = json!({"address": new.address, "transport": "local"});
        cluster["etcd"]["members"][2] = json!({
            "name": "m3", "client": plain(&new.client), "peer": plain(&new.peer), "metrics": new.metrics,
            "host": "h9", "data_dir": new.data, "service": {"command": commands},
        });
    });
    quorate.sighup_and_await_log("the configuration was reloaded");
}

/// `m3` is lost, and its inventory entry is pointed at a new host. quorate must replace it there, but only after an
/// operator attests that the old member is off. The attestation names the old peer URL, because the inventory no longer
/// lists that member.
/// Covers requirements A21, B9, E6, E11, E23, E25 (tests/README.md).
#[test]
#[ignore = "tier: ci"]
fn lost_member_moves_to_new_host() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let there = LabEtcdBuilder::with_members(3).start();
    there.member_names().for_each(|name| there.stop(name));
    there.wipe("m3");
    let (old, url) = (member_and_cluster_ids(&etcd)["m3"].0, etcd.member("m3").peer.clone());
    etcd.destroy("m3");
    await_verdict(&quorate, "degraded");
    repoint_m3_inventory(&mut quorate, &there);
    let running = member_pids(&etcd);
    send_members_down_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "nothing fits", || {
        let incident = incidents(&quorate, "etcd-member-down").pop();
        incident.is_some_and(|incident| incident["decision"]["reason"] == "no_playbook")
    });
    let told = cli_stdout(&quorate, &["clusters", CLUSTER]);
    assert!(told.contains(&format!("quorate attest {CLUSTER} {url} --gone")), "{told}");
    assert_eq!(runs(&quorate), Vec::<Value>::new());

    attest(&quorate, &[&url]);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(
        (&run["playbook"], &run["past_return"]),
        (&json!("etcd-move-member"), &json!("remove"))
    );
    assert_eq!(there.count_keys("m3", "k"), Some(50), "by a read of its own");
    let listed = etcd.member_list("m1").unwrap();
    assert!(listed.len() == 3 && listed.iter().all(|one| one.id != old), "{listed:?}");
    assert!(listed.iter().any(|one| one.peers.contains(&there.member("m3").peer)), "{listed:?}");
    assert_eq!(member_pids(&etcd), running, "nobody else was restarted");
    assert_eq!(await_incident_closed(&quorate, "etcd-member-down"), "recovered");
    // The new member is a voter, so the cluster survives the loss of another one.
    etcd.kill9("m2");
    eventually(GENEROUS_TIMEOUT, "it takes writes", || {
        there.put("m3", "writable", "again").is_ok()
    });
}

/// Quorum is lost, and the inventory moves `m3` to a new host, where the rebuild must join it. Without a quorum quorate
/// cannot refresh the member list, so the operator attests the old voter as `m3` instead of by its peer URL.
/// Covers requirements A21, E6, E11, E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn rebuild_joins_member_on_new_host() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let there = LabEtcdBuilder::with_members(3).start();
    there.member_names().for_each(|name| there.destroy(name));
    etcd.destroy("m2");
    etcd.destroy("m3");
    await_verdict(&quorate, "lost");
    repoint_m3_inventory(&mut quorate, &there);
    let word = format!("is permanently off, run `quorate attest {CLUSTER} m3 --gone");
    eventually(GENEROUS_TIMEOUT, "it asks", || {
        cli_stdout(&quorate, &["why", CLUSTER]).contains(&word)
    });
    attest(&quorate, &["m3"]);
    await_verdict(&quorate, "lost");
    crate::kubernetes::rbac::start_and_approve(&quorate, &["etcd-rebuild-hosts"]);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(there.count_keys("m3", "k"), Some(50), "by a read of its own");
    assert_eq!(etcd.member_list("m1").map(|listed| listed.len()), Some(3));
}

/// The volume of `m3`, which has the newest write, is now attached to a machine where quorate has never seen that
/// member. The rebuild must read the data there and keep that write.
/// Covers requirements E1, E5, E25 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rebuild_reads_data_on_new_host() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let there = LabEtcdBuilder::with_members(3).start();
    there.member_names().for_each(|name| there.destroy(name));
    etcd.stop("m1");
    eventually(GENEROUS_TIMEOUT, "the others take a write", || {
        etcd.put("m3", "only", "here").is_ok()
    });
    etcd.destroy("m2");
    etcd.stop("m3");
    std::fs::rename(&etcd.member("m3").data, &there.member("m3").data).unwrap();
    etcd.start("m1");
    quorate.edit_config(|config| {
        config["clusters"][0]["etcd"]["allow"] = json!(["force_new_cluster_below_fix"]);
    });
    repoint_m3_inventory(&mut quorate, &there);
    eventually(GENEROUS_TIMEOUT, "it asks", || {
        cli_stdout(&quorate, &["why", CLUSTER]).contains("let a rebuild read the data there")
    });
    attest(&quorate, &["m3"]);
    await_verdict(&quorate, "lost");
    let forced = crate::kubernetes::rbac::propose_manual_run(&quorate, &["etcd-force-new-cluster"]);
    assert!(forced["failure"].to_string().contains("m3 has moved"), "{forced:#}");
    await_verdict(&quorate, "lost");
    crate::kubernetes::rbac::start_and_approve(&quorate, &["etcd-rebuild-hosts"]);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.count_keys("m1", "only"), Some(1));
}

/// The new machine was created from an earlier snapshot of the member's disk. Its WAL lacks the latest writes, so
/// quorate must not derive the upper bound of the loss from it.
/// Covers requirements E1, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn wal_on_new_host_bounds_nothing() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let there = LabEtcdBuilder::with_members(3).start();
    there.member_names().for_each(|name| there.destroy(name));
    etcd.stop("m3");
    let copy =
        Command::new("cp").arg("-a").args([&etcd, &there].map(|it| &it.member("m3").data)).status();
    assert!(copy.unwrap().success());
    etcd.start("m3");
    await_verdict(&quorate, "healthy");
    quorate.sigterm();
    etcd.stop("m1");
    eventually(GENEROUS_TIMEOUT, "the others take a write", || {
        etcd.put("m3", "only", "here").is_ok()
    });
    let acknowledged = etcd.put_many("m3", "lost", 20);
    etcd.destroy("m2");
    etcd.destroy("m3");
    etcd.start("m1");
    quorate.start();
    repoint_m3_inventory(&mut quorate, &there);
    eventually(GENEROUS_TIMEOUT, "it asks", || {
        cli_stdout(&quorate, &["why", CLUSTER]).contains("m3 --gone")
    });
    attest(&quorate, &["m3"]);
    await_verdict(&quorate, "lost");
    let asked = crate::kubernetes::rbac::propose_manual_run(&quorate, &["etcd-rebuild-hosts"]);
    assert_eq!(step_state_at(&asked, "save[m3].snapshot"), "done", "{asked:#}");
    let (kept, loss) =
        (step_output(&asked, "choose")["revision"].as_i64().unwrap(), &asked["ask"]["loss"]);
    assert!(loss["upper"].as_i64().unwrap() >= acknowledged - kept, "{loss:#}");
}

/// Destroys `m3`, points its inventory entry at `there`, sends the alert, and attests that the old member is off.
fn destroy_and_repoint_m3(etcd: &LabEtcd, quorate: &mut LabQuorate, there: &LabEtcd) {
    let url = etcd.member("m3").peer.clone();
    etcd.destroy("m3");
    await_verdict(quorate, "degraded");
    repoint_m3_inventory(quorate, there);
    send_members_down_alert(quorate);
    eventually(GENEROUS_TIMEOUT, "it is told", || {
        cli_stdout(quorate, &["clusters", CLUSTER]).contains(&format!("{url} --gone"))
    });
    attest(quorate, &[&url]);
}

/// Covers requirement E15 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn move_to_small_disk_is_refused() {
    let (etcd, there) =
        (LabEtcdBuilder::with_members(3).start(), LabEtcdBuilder::with_members(3).start());
    there.member_names().for_each(|name| there.destroy(name));
    let mut quorate =
        long_grace_setup(&etcd).edit_rules("playbooks", inflate_database_size).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    destroy_and_repoint_m3(&etcd, &mut quorate, &there);
    assert_refused_for_disk_space(&quorate, "m3");
}

/// The inventory moves `m3` to a location where another cluster's etcd runs and rejects quorate's connection, because
/// it requires TLS. The run must fail without stopping that etcd or removing a member.
/// Covers requirements E4, E23 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn move_spares_inaccessible_etcd() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let there = LabEtcdBuilder::with_members(3).with_tls().start();
    let theirs = member_pids(&there);
    destroy_and_repoint_m3(&etcd, &mut quorate, &there);
    let run = await_run(&quorate, &["failed"]);
    assert!(run["failure"]["message"].to_string().contains("rejects quorate's"), "{run:#}");
    assert_eq!((member_pids(&there), etcd.member_list("m1").unwrap().len()), (theirs, 3));
}

/// Moves a member between real machines. The fourth machine has the etcd unit, but has never run it.
/// Covers requirements A21, E6, E23 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn member_moves_to_new_machine() {
    let test = "membership::moved::member_moves_to_new_machine";
    HostNamespaces::run_test(4, test, |hosts| {
        let mut machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let setup =
            auto_mode_setup(&etcd).on_machines(&etcd, &machines).set("/watch/timeout", json!("4s"));
        let mut quorate = setup.with_grace_period("{for: 8s, samples: 2, max_gap: 8s}").start();
        await_healthy_at_revision(&quorate, revision);
        let [old, new] = [3, 4].map(|n| hosts.address(n).to_string());
        let shell = machines.shell().clone();
        for file in ["/lib/systemd/system/etcd.service", "/etc/default/etcd"] {
            shell.write_file(4, file, shell.run(3, &format!("cat {file}")).replace(&old, &new));
        }
        shell.run(4, "systemctl enable etcd");
        machines.power_cut(3);
        quorate.edit_config(|config| {
            *config = serde_json::from_str(&config.to_string().replace(&old, &new)).unwrap();
        });
        quorate.sighup_and_await_log("the configuration was reloaded");
        let m3 = etcd.member("m3");
        let word = format!("quorate attest {CLUSTER} {} --gone", m3.peer);
        eventually(GENEROUS_TIMEOUT, "it asks", || {
            cli_stdout(&quorate, &["clusters", CLUSTER]).contains(&word)
        });
        attest(&quorate, &[&m3.peer]);
        send_members_down_alert(&quorate);
        assert_eq!(await_run(&quorate, &["succeeded"])["playbook"], "etcd-move-member");
        let there = m3.client.replace(&old, &new);
        let keys = format!("etcdctl --endpoints={there} get k --prefix --keys-only | grep -c k");
        assert_eq!(shell.run(4, &keys), "50");
        assert_eq!(etcd.member_list("m1").map(|listed| listed.len()), Some(3));
    });
}

/// The inventory replaces `m3` with a member whose host entry wrongly leads to the process and data of `m2`. The run
/// must fail without stopping `m2`.
/// Covers requirements E10, E23 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn move_never_stops_another_voter() {
    let (etcd, mut quorate) = start_healthy_cluster();
    let url = etcd.member("m3").peer.clone();
    etcd.destroy("m3");
    await_verdict(&quorate, "degraded");
    let command = |verb: &str| json!([LabEtcd::service_script(), etcd.dir(), verb, "m2"]);
    quorate.edit_config(|config| {
        let cluster = &mut config["clusters"][0];
        cluster["hosts"]["h9"] = json!({"transport": {"command": [QUORATE_BINARY, "agent"]}});
        cluster["etcd"]["members"][2] = json!({
            "name": "m4", "client": "http://127.0.0.1:1", "peer": "http://127.0.0.1:2",
            "host": "h9", "data_dir": etcd.member("m2").data,
            "service": {"command": {"start": command("start"), "stop": command("stop"), "status": command("status")}},
        });
    });
    quorate.sighup_and_await_log("the configuration was reloaded");
    let running = member_pids(&etcd);
    send_members_down_alert(&quorate);
    let word = format!("{url} --gone");
    eventually(GENEROUS_TIMEOUT, "it asks", || {
        cli_stdout(&quorate, &["clusters", CLUSTER]).contains(&word)
    });
    attest(&quorate, &[&url]);
    let run = await_run(&quorate, &["failed"]);
    assert!(run["failure"].to_string().contains("is another voter"), "{run:#}");
    assert_eq!(member_pids(&etcd), running);
}

/// Misconfigures `m3` to use the process and data of member `name` in `there`, which may be this cluster or another.
fn misconfigure_m3_as(quorate: &mut LabQuorate, there: &LabEtcd, name: &str) {
    let command = |verb: &str| json!([LabEtcd::service_script(), there.dir(), verb, name]);
    quorate.edit_config(|config| {
        let cluster = &mut config["clusters"][0];
        cluster["hosts"]["h9"] = json!({"transport": {"command": [QUORATE_BINARY, "agent"]}});
        let entry = &mut cluster["etcd"]["members"][2];
        (entry["host"], entry["data_dir"]) = (json!("h9"), json!(there.member(name).data));
        entry["service"] = json!({"command": {"start": command("start"), "stop": command("stop"), "status": command("status")}});
    });
    quorate.sighup_and_await_log("the configuration was reloaded");
}

/// Runs a playbook for `m3`, and returns the reason for its failure.
fn playbook_failure_reason(quorate: &LabQuorate, playbook: &str) -> String {
    let order = ["run", playbook, "--cluster", CLUSTER, "--set", "member=m3", "--reason", "a test"];
    eventually(GENEROUS_TIMEOUT, "it is taken", || quorate.cli(&order).code == 0);
    await_run(quorate, &["failed", "cancelled"])["failure"].to_string()
}

/// Covers requirements E10, E23 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn restart_never_stops_another_member() {
    let (etcd, mut quorate) = start_healthy_cluster();
    misconfigure_m3_as(&mut quorate, &etcd, "m2");
    etcd.pause("m2");
    let running = member_pids(&etcd);
    let why = playbook_failure_reason(&quorate, "etcd-restart-member");
    assert!(why.contains("is another member"), "{why}");
    assert_eq!(member_pids(&etcd), running);
}

/// The removed member's machine now runs an etcd of another cluster, at other URLs. A rejoin must fail, and leave that
/// etcd and its data untouched.
/// Covers requirements E4, E23 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn rejoin_never_stops_another_cluster() {
    let theirs = LabEtcdBuilder::with_members(1).start();
    theirs.put_many("m1", "theirs", 5);
    let (etcd, mut quorate) = start_healthy_cluster();
    remove_m3(&etcd);
    misconfigure_m3_as(&mut quorate, &theirs, "m1");
    let running = member_pids(&theirs);
    let why = playbook_failure_reason(&quorate, "etcd-rejoin-member");
    assert!(why.contains("not at this member's peer URL"), "{why}");
    assert_eq!((member_pids(&theirs), theirs.count_keys("m1", "theirs")), (running, Some(5)));
}

/// `m3` is moved in the inventory and attested as lost, but its old process returns before the approval. Probes still
/// cover the old location, so they must end the attestation, and a late approval must remove nothing.
/// Covers requirements E23, E25 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn live_old_member_voids_attestation() {
    let (etcd, there) =
        (LabEtcdBuilder::with_members(3).start(), LabEtcdBuilder::with_members(3).start());
    there.member_names().for_each(|name| there.destroy(name));
    let mut quorate = long_grace_setup(&etcd).set("/clusters/0/mode", json!("propose")).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    etcd.stop("m3");
    repoint_m3_inventory(&mut quorate, &there);
    let url = &etcd.member("m3").peer;
    let asks = || cli_stdout(&quorate, &["clusters", CLUSTER]).contains(&format!("{url} --gone"));
    eventually(GENEROUS_TIMEOUT, "a word is asked for", asks);
    attest(&quorate, &[url]);
    send_members_down_alert(&quorate);
    let asked = await_run(&quorate, &["awaiting_approval"]);
    etcd.start("m3");
    await_verdict(&quorate, "healthy");
    // This is refused if the request has already ended with its incident.
    quorate.cli(&["approve", asked["id"].as_str().unwrap(), "--reason", "go on"]);
    let run = await_run(&quorate, &["failed", "cancelled"]);
    assert!(run["past_return"].is_null(), "{run:#}");
    let listed = etcd.member_list("m1").unwrap();
    assert!(listed.len() == 3 && listed.iter().any(|one| one.peers.contains(url)), "{listed:?}");
    let revoked = quorate.cli(&["attest", CLUSTER, url, "--revoke", "--reason", "it is back"]);
    assert!(revoked.stderr.contains("attestation for member"), "{}", revoked.stderr);
}

//! Clusters whose members run but have no leader. quorate must diagnose the cause and change nothing.

use std::{fs, path::Path, process::Command, time::Duration};

use jiff::{Span, Timestamp, tz::TimeZone};
use serde_json::json;

use crate::{
    crash::restart::libfaketime,
    harness::{
        Certs, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder,
        LabQuorate, LabTools, LabWebhookBody, LoopDataDisk, Machines, QUORATE_BINARY, QuorateSetup,
        TestDir, eventually, eventually_some,
    },
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_incident_closed, await_verdict,
        cli_stdout, incidents, member_and_cluster_ids, member_pids, runs,
    },
};

/// The timeout for a diagnosis, whose checks of connections and disks can each take a while.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(90);

/// A grace period that allows for slow probes of unresponsive members.
const LEADERLESS_GRACE: &str = "{for: 9s, samples: 3, max_gap: 9s}";

/// A configuration that keeps the shipped, minutes-long wait before a member is restarted. After a partition heals,
/// members find the leader one by one as TCP retransmits.
fn diagnosis_setup(etcd: &LabEtcd) -> QuorateSetup {
    auto_mode_setup(etcd)
        .with_grace_period(LEADERLESS_GRACE)
        .restore_shipped_rule("responses/etcd-member-down.yaml")
}

/// Sends a firing `etcdNoLeader` alert.
pub(crate) fn send_no_leader_alert(quorate: &LabQuorate) {
    let alert = LabWebhookBody::firing("etcdNoLeader", "2026-11-21T03:33:52.24Z");
    let answer = quorate.post_webhook(&alert.label("cluster", CLUSTER).label("instance", "m1"));
    assert_eq!(answer.code, 200, "{}", answer.text);
}

/// Waits for the diagnosis run at index `but` to succeed, checks that `quorate why` shows its finding, and returns the
/// finding.
#[track_caller]
fn await_diagnosis_finding(quorate: &LabQuorate, but: usize) -> String {
    let run = eventually_some(DIAGNOSIS_TIMEOUT, "a run has found out", || {
        let all = runs(quorate);
        let run = all.get(but)?.clone();
        assert!(!["failed", "parked"].contains(&run["state"].as_str()?), "{run:#}");
        (run["state"] == "succeeded").then_some(run)
    });
    assert_eq!(run["playbook"], "etcd-leaderless");
    let steps = run["steps"].as_array().unwrap();
    let note = steps.iter().find_map(|step| step["output"]["note"].as_str());
    let note = note.unwrap_or_else(|| panic!("{run:#}")).to_owned();
    let first = note.lines().next().unwrap();
    let why = cli_stdout(quorate, &["why", run["id"].as_str().unwrap()]);
    assert!(why.lines().take(2).any(|line| line.contains(first)), "the status says it: {why}");
    assert!(note.lines().all(|line| why.contains(line)), "{why}");
    note
}

/// Starts a diagnosis manually, and returns its finding.
#[track_caller]
fn run_manual_diagnosis(quorate: &LabQuorate) -> String {
    let before = runs(quorate).len();
    cli_stdout(quorate, &["run", "etcd-leaderless", "--cluster", CLUSTER, "--reason", "it is odd"]);
    await_diagnosis_finding(quorate, before)
}

#[track_caller]
fn assert_contains_all(said: &str, words: &[&str]) {
    for word in words {
        assert!(said.contains(word), "no {word:?} in:\n{said}");
    }
}

/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn peer_port_firewall_is_diagnosed() {
    let test = "verdicts::leaderless::peer_port_firewall_is_diagnosed";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let revision = etcd.put_many("m1", "k", 20);
        let quorate = diagnosis_setup(&etcd).with_agents_in_namespaces(hosts).start();
        await_healthy_at_revision(&quorate, revision);
        let before = member_pids(&etcd);
        (1..=3).for_each(|n| hosts.cut_peer_port(n));
        await_verdict(&quorate, "leaderless_alive");
        send_no_leader_alert(&quorate);
        let said = await_diagnosis_finding(&quorate, 0);
        assert_contains_all(&said, &["No leader can be elected. No member can reach", "timed out"]);
        let incident = incidents(&quorate, "etcd-leaderless").pop().unwrap();
        let why = cli_stdout(&quorate, &["why", incident["id"].as_str().unwrap()]);
        assert_contains_all(&why, &["No member can reach the peer port of any other member"]);
        hosts.heal_partitions();
        await_incident_closed(&quorate, "etcd-leaderless");
        assert_eq!(
            (member_pids(&etcd), runs(&quorate).len()),
            (before, 1),
            "nothing else was done"
        );
        let said = run_manual_diagnosis(&quorate);
        assert_contains_all(
            &said,
            &["No cause was found", "checked on m1, m2 and m3", "Disk writes take"],
        );

        for (from, to) in [(1, 2), (1, 3), (2, 3)] {
            hosts.cut_peer_one_way(from, to);
        }
        etcd.member_names().for_each(|name| etcd.stop(name));
        etcd.start_all();
        etcd.wait_leader(); // The election uses the connections opened in the other direction.
        let said = run_manual_diagnosis(&quorate);
        assert_contains_all(
            &said,
            &["Enough members can reach each other", "the reverse direction works"],
        );
        assert_contains_all(&said, &["m1 does not reach the peer port of m2 (10.99.0.2:2380)"]);
    });
}

/// Restarts `m2` and `m3` with the peer certificate `name`, and waits until `m1` has no leader.
fn restart_with_peer_cert(etcd: &LabEtcd, name: &str) {
    let certs = etcd.certs().unwrap();
    let flag =
        |setting: &str, kind| format!("--peer-{setting}-file={}", certs.file(name, kind).display());
    let flags = [flag("cert", "crt"), flag("key", "key")];
    for member in ["m2", "m3"] {
        etcd.stop(member);
        etcd.start_with(member, &flags.each_ref().map(String::as_str));
    }
    etcd.wait_leaderless("m1");
}

/// Covers requirements E10, E16 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rejected_peer_certificates_are_diagnosed() {
    let etcd = LabEtcdBuilder::with_members(3).with_tls().start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    restart_with_peer_cert(&etcd, "expired-server");
    let before = member_pids(&etcd);
    let said = run_manual_diagnosis(&quorate);
    let first = "No leader can be elected. The peer certificate of m2 and m3 expired at 2020-12-31";
    assert_contains_all(&said, &[first, "expired-server.crt on h2"]);
    assert_eq!(member_pids(&etcd), before);

    restart_with_peer_cert(&etcd, "stranger-server");
    let said = run_manual_diagnosis(&quorate);
    let pair = "m2 does not trust the peer certificate of m3, and vice versa: the issuer is not in";
    assert_contains_all(
        &said,
        &["No leader can be elected.", "m1 does not trust the peer certificate of m2 and m3", pair],
    );

    restart_with_original_certs(&etcd);
    await_verdict(&quorate, "healthy");
    let said = run_manual_diagnosis(&quorate);
    assert_contains_all(&said, &["No cause was found. Processes"]);
}

fn restart_with_original_certs(etcd: &LabEtcd) {
    for member in ["m2", "m3"] {
        etcd.stop(member);
        etcd.start(member);
    }
    etcd.wait_leader();
}

/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn skewed_clock_rejecting_certificates_is_diagnosed() {
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let etcd = LabEtcdBuilder::with_members(3)
        .with_tls_until(today.saturating_add(Span::new().days(20)))
        .start();
    let revision = etcd.put_many("m1", "k", 20);
    let library = format!("LD_PRELOAD={}", libfaketime().display());
    let argv = [
        "/usr/bin/env",
        "QUORATE_TEST_HOST=h3",
        &library,
        "FAKETIME=+40d",
        "DONT_FAKE_MONOTONIC=1",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        QUORATE_BINARY,
        "agent",
    ];
    let setup =
        auto_mode_setup(&etcd).set("/clusters/0/hosts/h3/transport", json!({"command": argv}));
    let quorate = setup.start();
    await_healthy_at_revision(&quorate, revision);
    let said = run_manual_diagnosis(&quorate);
    let clock =
        "clock of h3 is 40d ahead, so that host rejects the valid peer certificate of m1 and m2";
    assert_contains_all(&said, &["Enough members can reach each other to elect a leader", clock]);
}

/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn names_that_lead_nowhere_are_told() {
    let test = "verdicts::leaderless::names_that_lead_nowhere_are_told";
    HostNamespaces::run_test(3, test, |hosts| {
        let dir = TestDir::new("names");
        let names = dir.join("hosts");
        let all = (1..=3).map(|n| format!("{} h{n}.lab\n", hosts.address(n)));
        fs::write(&names, format!("127.0.0.1 localhost\n{}", all.collect::<String>())).unwrap();
        bind_mount(&names, Path::new("/etc/hosts"));
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let revision = etcd.put_many("m1", "k", 20);
        let mut setup = auto_mode_setup(&etcd).with_agents_in_namespaces(hosts);
        for (n, member) in etcd.members().iter().enumerate() {
            let url = format!("http://h{}.lab:2380", n + 1);
            update_peer_url(&etcd, &member.name, &url);
            setup = setup.set(&format!("/clusters/0/etcd/members/{n}/peer"), json!(url));
        }
        let quorate = setup.start();
        await_healthy_at_revision(&quorate, revision);
        fs::write(&names, "127.0.0.1 localhost\n").unwrap();
        for member in ["m2", "m3"] {
            etcd.stop(member);
        }
        // etcd caches `/etc/hosts` for a few seconds.
        let is_lost = |name: &str| etcd.log("m1").contains(&format!("lookup {name}.lab"));
        eventually(GENEROUS_TIMEOUT, "m1 finds neither name", || is_lost("h2") && is_lost("h3"));
        for member in ["m2", "m3"] {
            etcd.start(member);
        }
        etcd.wait_leaderless("m1");
        let said = run_manual_diagnosis(&quorate);
        let first = "No leader can be elected. The hostname in the peer URL of m1 (h1.lab:2380)";
        assert_contains_all(&said, &[first, "does not resolve on h1, h2 and h3", "/etc/hosts"]);
    });
}

fn bind_mount(file: &Path, over: &Path) {
    let mounted = Command::new("mount").arg("--bind").args([file, over]).status().unwrap();
    assert!(mounted.success());
}

/// Changes a member's peer URL in the cluster's member list.
fn update_peer_url(etcd: &LabEtcd, name: &str, url: &str) {
    let (id, _) = member_and_cluster_ids(etcd)[name];
    let mut update = Command::new(&LabTools::find().etcdctl);
    update.args(["--endpoints", &etcd.member("m1").client, "member", "update"]);
    let done = update.arg(format!("{id:x}")).arg(format!("--peer-urls={url}")).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn stalled_disks_are_reported_without_waiting() {
    let test = "verdicts::leaderless::stalled_disks_are_reported_without_waiting";
    HostNamespaces::run_test(3, test, |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).start();
        let disks = ["m2", "m3"].map(|name| LoopDataDisk::attach_to_member(&etcd, name));
        etcd.wait_leader();
        let revision = etcd.put_many("m1", "k", 20);
        let quorate = auto_mode_setup(&etcd).with_agents_in_namespaces(hosts).start();
        await_healthy_at_revision(&quorate, revision);
        let frozen = disks.each_ref().map(LoopDataDisk::freeze);
        let said = run_manual_diagnosis(&quorate);
        assert_contains_all(
            &said,
            &["No leader can be elected. The disk of m2 takes 3", "The disk of m3"],
        );
        drop(frozen);
        await_verdict(&quorate, "healthy");
    });
}

/// Peer certificates expire, the most common cause of a leaderless cluster, on separate machines reached over SSH. The
/// alert must start a diagnosis that names the certificates and changes no process or file.
/// Covers requirements E10, E16 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn expired_peer_certificates_are_only_diagnosed() {
    let test = "verdicts::leaderless::expired_peer_certificates_are_only_diagnosed";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .with_tls()
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start();
        let revision = etcd.put_many("m1", "k", 20);
        let setup = diagnosis_setup(&etcd).on_machines(&etcd, &machines);
        let quorate = setup.set("/watch/timeout", json!("3s")).start();
        await_healthy_at_revision(&quorate, revision);
        let (shell, certs) = (machines.shell(), etcd.certs().unwrap());
        install_expired_peer_certs(certs, &machines);
        await_verdict(&quorate, "leaderless_alive");
        let before = member_pids(&etcd);
        let all = || (1..=3).map(|n| shell.run(n, LIST_FILES_COMMAND)).collect::<Vec<_>>();
        let files = all();
        send_no_leader_alert(&quorate);
        let said = await_diagnosis_finding(&quorate, 0);
        let first =
            "No leader can be elected. The peer certificate of m2 and m3 expired at 2020-12-31";
        assert_contains_all(&said, &[first, "/etc/etcd/tls/peer.crt on h2"]);
        assert_eq!((member_pids(&etcd), all()), (before.clone(), files));
        // Following the diagnosis's advice is enough.
        for n in [2, 3] {
            shell.run(n, "cd /etc/etcd/tls && cp server.key peer.key && cp server.crt peer.crt");
        }
        eventually(GENEROUS_TIMEOUT, "they find a leader", || {
            etcd.count_keys("m3", "k") == Some(20)
        });
        assert_eq!(member_pids(&etcd), before, "without a restart");
        await_incident_closed(&quorate, "etcd-leaderless");
        assert_eq!(runs(&quorate).len(), 1);
    });
}

/// A shell command that lists the size and modification time of each relevant file, except those that etcd itself
/// writes.
const LIST_FILES_COMMAND: &str = "find /etc /usr/lib/systemd /var/lib/etcd /var/backups -path '*/member' -prune -o \
                     -type f -printf '%p %s %T@\\n' | sort";

/// Gives two machines expired peer certificates, and restarts their members.
fn install_expired_peer_certs(certs: &Certs, machines: &Machines<'_>) {
    for n in [2, 3] {
        let shell = machines.shell();
        for kind in ["crt", "key"] {
            let text = fs::read(certs.file("expired-server", kind)).unwrap();
            shell.write_file(n, &format!("/etc/etcd/tls/peer.{kind}"), text);
        }
        // Otherwise systemd would stop a member that waits for a quorum.
        let patience = "/etc/systemd/system/etcd.service.d/patience.conf";
        shell.write_file(n, patience, "[Service]\nTimeoutStartSec=infinity\n");
        shell.run(
            n,
            "chown -R etcd: /etc/etcd/tls && sed -i -E \
             's#^(ETCD_PEER_(CERT|KEY)_FILE)=.*server#\\1=/etc/etcd/tls/peer#' /etc/default/etcd \
             && systemctl daemon-reload && systemctl restart --no-block etcd",
        );
    }
}

/// The diagnosis must detect the frozen cgroup itself, because the thread states of a frozen process look like those of
/// an idle one.
/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn frozen_cgroup_is_diagnosed() {
    HostNamespaces::run_test(3, "verdicts::leaderless::frozen_cgroup_is_diagnosed", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", 1);
        let quorate = diagnosis_setup(&etcd).on_machines(&etcd, &machines).start();
        await_healthy_at_revision(&quorate, revision);
        etcd.stop("m1");
        // `systemctl freeze` works only if no cgroup v1 hierarchy is mounted beside the unified one.
        let freeze = "echo 1 >$(find /sys/fs/cgroup -path '*/etcd.service/cgroup.freeze')";
        machines.shell().run(2, freeze);
        assert_contains_all(&run_manual_diagnosis(&quorate), &["m2 hangs: its cgroup is frozen"]);
    });
}

//! Agents that connect to the server, and what each side must prove.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use crate::harness::{
    Certs, Daemon, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, QUORATE_BINARY,
    TestDir, eventually, eventually_some,
};

/// The address of the test itself.
const SERVER_ADDRESS: &str = "10.99.0.100";
const PORT: u16 = 9913;

/// Runs `quorate dial` on host `n`. It trusts the CA of `trusts`, and shows the server certificate of `shows`. The
/// file `started` appears in the returned directory if it starts an agent.
fn dial(hosts: &HostNamespaces, n: u8, (trusts, shows): (&Certs, &Certs)) -> (Daemon, TestDir) {
    let dir = TestDir::new("dial");
    fs::copy(trusts.ca(), dir.join("ca.crt")).unwrap();
    for kind in ["crt", "key"] {
        fs::copy(shows.file("server", kind), dir.join(&format!("server.{kind}"))).unwrap();
    }
    fs::write(
        dir.join("agent"),
        format!("#!/bin/sh\ntouch started\nexec {QUORATE_BINARY} agent\n"),
    )
    .unwrap();
    fs::set_permissions(dir.join("agent"), fs::Permissions::from_mode(0o755)).unwrap();
    let (prefix, server) = (hosts.exec_prefix(n), SERVER_ADDRESS);
    let command =
        format!("{prefix} {QUORATE_BINARY} dial --host={server} --port={PORT} --pki=. ./agent");
    let argv = command.split(' ').map(String::from).collect();
    let mut daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
    daemon.start();
    (daemon, dir)
}

fn write_config(dir: &TestDir, etcd: &LabEtcd) {
    let certs = etcd.certs().unwrap();
    let tls = json!({
        "ca_file": certs.ca(), "cert_file": certs.file("client", "crt"), "key_file": certs.file("client", "key"),
    });
    let section = json!({
        "endpoints": [etcd.member("m1").client], "tls": tls, "agents": {"listen": format!(":{PORT}")},
        "data_dir": dir.join("data"), "service": {"static_pod": dir.join("etcd.yaml")},
    });
    let policy = json!([{"playbooks": ["etcd-restart-member"], "mode": "auto"}]);
    let cluster = json!({"name": "prod", "mode": "auto", "policy": policy, "etcd": section});
    fs::write(dir.join("quorate.yaml"), json!({"clusters": [cluster]}).to_string()).unwrap();
}

fn quorate_output(dir: &TestDir, args: &[&str]) -> String {
    let mut command = Command::new(QUORATE_BINARY);
    command.args(args).args(["--config", "quorate.yaml"]).current_dir(dir.path());
    String::from_utf8(command.stderr(Stdio::inherit()).output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "tier: ci"]
fn both_sides_prove_their_identity() {
    HostNamespaces::run_test(
        5,
        "operations::inbound_agents::both_sides_prove_their_identity",
        |hosts| {
            let etcd = LabEtcdBuilder::with_members(5).with_tls().on_hosts(hosts).start();
            let (dir, own) = (TestDir::new("server"), etcd.certs().unwrap());
            let addresses: Vec<_> = (1..=5).map(|n| hosts.address(n)).collect();
            let foreign = Certs::write(&dir.join("foreign"), &addresses, None);
            let for_first_host = Certs::write(&dir.join("other"), &addresses[..1], None);
            let agents = [(own, own), (own, &foreign), (&foreign, own), (own, &for_first_host)];
            let agents: Vec<_> =
                (1..).zip(agents).map(|(n, certs)| dial(hosts, n, certs)).collect();
            write_config(&dir, &etcd);

            let expected = [
                ("m1", "reachable"),
                ("m2", "did not prove it"),
                ("m3", "does not accept quorate's certificate"),
                ("m4", "no agent has connected"),
                ("m5", "can reach TCP port 9913"),
            ];
            eventually_some(GENEROUS_TIMEOUT, "doctor gives each host's state", || {
                let report = quorate_output(&dir, &["doctor", "--output", "json"]);
                let report: Value = serde_json::from_str(&report).expect(&report);
                let checks = report["findings"].as_array().unwrap_or_else(|| panic!("{report}"));
                let has = |(host, text): &(&str, &str)| {
                    let mut of_host =
                        checks.iter().filter(|it| it["what"] == "host" && it["of"] == *host);
                    of_host.any(|it| {
                        it["ok"] == (*host == "m1") && it["text"].as_str().unwrap().contains(text)
                    })
                };
                eprintln!("{report}");
                expected.iter().all(has).then_some(())
            });
            let started: Vec<_> =
                agents.iter().map(|(_, dir)| dir.join("started").exists()).collect();
            assert_eq!(started, [true, false, false, false]);
            eventually(GENEROUS_TIMEOUT, "the agent logs why it stays away", || {
                agents[3].0.log().contains("names no address of this node")
            });
        },
    );
}

/// Only an entry that names the playbook makes it unattended, and a rebuild is not offered at all.
#[test]
fn policy_must_name_the_repair() {
    let (dir, etcd) = (TestDir::new("server"), LabEtcdBuilder::with_members(1).with_tls().start());
    write_config(&dir, &etcd);
    let table = quorate_output(&dir, &["policy", "prod"]);
    let row =
        |playbook: &str| table.lines().find(|line| line.contains(playbook)).unwrap_or_default();
    assert!(row("etcd-restart-member").contains("policy entry 1"), "{table}");
    for playbook in ["etcd-start-members", "etcd-replace-member", "etcd-promote-member"] {
        assert!(row(playbook).contains("no policy entry names it"), "{table}");
    }
    assert!(!table.contains("etcd-rebuild-hosts"), "{table}");
}

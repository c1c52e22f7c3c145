//! Members without data that another unit starts again and again, while the only one with data is stopped for its copy.

use serde_json::{Value, json};

use crate::{
    harness::{
        Etcd, GENEROUS, Hosts, Layout, Machines, Quorate, Unit, eventually, eventually_some,
    },
    story::{REPAIR, alert, assert_rebuilt, automatic, await_seen, await_verdict, cli, runs},
};

/// A client that keeps crashing has systemd start what it wants, each time: a stop alone holds nobody down.
fn pulled_in(machines: &Machines<'_>, layout: Layout) -> (Etcd, Quorate) {
    let (etcd, shell) = (layout.by_systemd(Unit::Debian, machines).start(), machines.shell());
    let revision = etcd.put_many("m1", "k", 100);
    let setup = automatic(&etcd).on_machines(&etcd, machines).set("/watch/timeout", json!("4s"));
    let slow = |text: &str| {
        let wait = "- {name: large, wait: {until: 'true', for: 6s, timeout: 1m}}\n          - name: quiet_copy";
        text.replace("- name: quiet_copy", wait)
            .replace("attempts: 3, delay: 1s, on: [refused", "attempts: 1, on: [refused")
    };
    let quorate =
        setup.grace("{for: 8s, samples: 2, max_gap: 8s}").edit_rules("playbooks", slow).start();
    await_seen(&quorate, revision);
    for member in ["m2", "m3"] {
        etcd.stop(member);
        etcd.wipe(member);
    }
    shell.run(1, "systemctl stop etcd && systemctl start --no-block etcd");
    await_verdict(&quorate, "lost");
    eventually(GENEROUS, "it answers its peers", || {
        let own = "journalctl -o cat _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID etcd)";
        shell.run(1, own).contains("serving peer traffic")
    });
    let client = "systemd-run -p Wants=etcd.service -p Restart=always -p RestartSec=3 -p StartLimitIntervalSec=0 false";
    for n in 1..=3 {
        shell.run(n, client);
    }
    (etcd, quorate)
}

/// Says yes until the run ends or parks.
fn at_rest(quorate: &Quorate) -> Value {
    eventually_some(REPAIR, "the run rests", || {
        let run = runs(quorate).pop()?;
        if run["state"] == "awaiting_approval" {
            quorate.cli(&["approve", run["id"].as_str()?, "--reason", "go on"]);
        }
        (run["outcome"].is_string() || run["state"] == "parked").then_some(run)
    })
}

/// Rows: E2, E5, E7.
#[test]
fn they_stay_down_while_a_silent_survivor_is_copied() {
    Hosts::with(3, "blank::they_stay_down_while_a_silent_survivor_is_copied", |hosts| {
        let machines = Machines::boot_all(hosts);
        let (etcd, quorate) = pulled_in(&machines, Layout::of(3).with_tls());
        alert(&quorate);
        let run = at_rest(&quorate);
        assert_eq!(run["state"], "succeeded", "{run:#}");
        assert_rebuilt(&etcd, &quorate, 100);
    });
}

/// Somebody has spoilt its settings since it was last started: it comes up, and no peer hears it.
/// Rows: E2, E5, E7.
#[test]
fn they_stay_blocked_until_the_survivor_is_back() {
    Hosts::with(3, "blank::they_stay_blocked_until_the_survivor_is_back", |hosts| {
        let machines = Machines::boot_all(hosts);
        let ((etcd, quorate), shell) = (pulled_in(&machines, Layout::of(3)), machines.shell());
        let is_blocked = |n| shell.run(n, "systemctl cat etcd").contains("AssertPathExists=!/");
        shell.run(1, "echo ETCD_LISTEN_PEER_URLS=http://127.0.0.1:12380 >>/etc/default/etcd");
        alert(&quorate);
        let run = at_rest(&quorate);
        assert!(is_blocked(2) && is_blocked(3), "{run:#}");
        assert!(run["parked"].to_string().contains("stays blocked: it has no data"), "{run:#}");

        shell.run(1, "sed -i /:12380/d /etc/default/etcd; systemctl restart --no-block etcd");
        cli(&quorate, &["resume", run["id"].as_str().unwrap(), "--reason", "it is mended"]);
        assert_eq!(at_rest(&quorate)["outcome"], "undone");
        for (n, name) in [(2, "m2"), (3, "m3")] {
            assert!(!is_blocked(n));
            shell.run(n, &format!("test ! -e {}/member/wal", etcd.member(name).data.display()));
        }
    });
}

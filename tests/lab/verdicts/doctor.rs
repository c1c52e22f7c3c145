//! `quorate doctor` shows whether a repair would work.

use serde_json::{Value, json};

use crate::{
    crash::restart::libfaketime,
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabQuorate, Machines,
        QUORATE_BINARY, QuorateSetup, eventually, eventually_some,
    },
    rebuild::{
        abandoned::etcdctl,
        etcd_auth::{PASSWORD, with_password},
    },
    steps::{CLUSTER, auto_mode_setup, await_verdict, send_route_test_alert},
};

/// A new user who follows the advice of `doctor` ends up with a cluster that can be repaired.
#[test]
#[ignore = "tier: full"]
fn reports_missing_prerequisites_until_fixed() {
    let etcd = LabEtcdBuilder::with_members(3).start().forbid_bootstrap();
    let nowhere = etcd.dir().join("no-tools/etcdutl");
    let quorate = auto_mode_setup(&etcd)
        .set("/clusters/0/etcd/tools/etcdutl", json!(nowhere))
        .set("/clusters/0/hosts/h2/transport", json!({"command": ["/usr/bin/env", "no-quorate"]}))
        .start();
    await_verdict(&quorate, "healthy");
    let told = quorate.cli(&["doctor", CLUSTER]);
    assert_eq!(told.code, 1, "{}", told.stdout);
    let lines: Vec<&str> = told.stdout.lines().filter(|line| line.contains("FAIL")).collect();
    let says = |what: &str, of: &str, text: &str| {
        let fits = |line: &&&str| [what, of, text].iter().all(|part| line.contains(part));
        assert!(lines.iter().find(fits).is_some(), "{what} {of} {text}: {}", told.stdout);
    };
    says("tools", "h1", "Install it");
    says("host", "h2", "install quorate on the host");
    says("alerts", CLUSTER, "amtool alert add etcdRouteTest cluster=lab");
    let ok = |what: &str| {
        quorate.metric("quorate_capability_ok", &[("cluster", CLUSTER), ("what", what)])
    };
    assert_eq!((ok("tools"), ok("host"), ok("data")), (Some(0.0), Some(0.0), Some(1.0)));

    send_route_test_alert(&quorate);
    quorate.edit_config(|config| {
        let cluster = &mut config["clusters"][0];
        cluster["etcd"]["tools"]["etcdutl"] = json!(crate::harness::LabTools::find().etcdutl);
        cluster["hosts"]["h2"]["transport"] = json!("local");
    });
    eventually(GENEROUS_TIMEOUT, "all is well", || {
        let told = quorate.cli(&["doctor", CLUSTER, "-o", "json"]);
        let view: Value = serde_json::from_str(&told.stdout).unwrap_or_default();
        told.code == 0 && view["ok"] == true
    });
    assert_eq!((ok("tools"), ok("host")), (Some(1.0), Some(1.0)));
}

/// Waits until `doctor` prints a failing line that contains all of `words`.
#[track_caller]
pub(crate) fn await_failing_check(quorate: &LabQuorate, words: &[&str]) {
    eventually(GENEROUS_TIMEOUT, &format!("the doctor says {words:?}"), || {
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        eprintln!("{told}");
        told.lines().any(|line| ["FAIL"].iter().chain(words).all(|word| line.contains(word)))
    });
}

/// Waits until `doctor` gives a warning that contains all of `words`, and returns it.
#[track_caller]
pub(crate) fn await_warning(quorate: &LabQuorate, words: &[&str]) -> String {
    eventually_some(GENEROUS_TIMEOUT, &format!("the doctor warns of {words:?}"), || {
        let report: Value = quorate.get(&format!("doctor/{CLUSTER}")).json();
        eprintln!("{}", report["warnings"]);
        let mut texts =
            report["warnings"].as_array()?.iter().filter_map(|one| one["text"].as_str());
        texts.find(|text| words.iter().all(|word| text.contains(word))).map(str::to_owned)
    })
}

/// Waits until `doctor` has a line for this check, and none that fails.
#[track_caller]
pub(crate) fn await_passing_check(quorate: &LabQuorate, check: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("the check {check} passes"), || {
        let report = quorate.cli(&["doctor", CLUSTER]).stdout;
        eprintln!("{report}");
        let is_check = |line: &&str| line.split_whitespace().take(2).any(|word| word == check);
        let lines: Vec<&str> = report.lines().filter(is_check).collect();
        !lines.is_empty() && !lines.iter().any(|line| line.contains("FAIL"))
    });
}

/// Covers requirements E15, E16 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn reports_certificate_backup_and_monitoring_problems() {
    let soon = jiff::ZonedDateTime::now().date() + jiff::Span::new().days(3);
    let etcd = LabEtcdBuilder::with_members(1).with_tls_until(soon).start();
    let nobody = json!({"url": "http://127.0.0.1:1"});
    let quorate = auto_mode_setup(&etcd)
        .set("/clusters/0/prometheus", nobody.clone())
        .set("/clusters/0/alertmanager", nobody)
        .set("/clusters/0/etcd/backups/dir", json!("/proc/backups"))
        .start();
    await_failing_check(&quorate, &["certificates", "Renew it"]);
    await_failing_check(&quorate, &["m1", "/proc/backups"]);
    await_failing_check(&quorate, &["prometheus", "127.0.0.1:1"]);
    await_failing_check(&quorate, &["alertmanager", "127.0.0.1:1"]);
}

/// Covers requirement E16 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn reports_read_only_etcd_user() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let add = format!("user add reader:{PASSWORD}");
    let reads = "role grant-permission reads read --prefix ";
    for command in [&add, "role add reads", reads, "user grant-role reader reads"] {
        etcdctl(&etcd, &command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    etcd.enable_auth(PASSWORD, "client");
    let setup = with_password(auto_mode_setup(&etcd));
    let quorate = setup.set("/clusters/0/etcd/auth/username", json!("reader")).start();
    await_failing_check(&quorate, &["rights", "Grant the root role to quorate's etcd user"]);
}

/// Covers requirement E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn reports_clock_skew_and_old_agent() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let library = format!("LD_PRELOAD={}", libfaketime().display());
    let off_by = |seconds: &str| {
        let (clock, own) = (format!("FAKETIME={seconds}"), "FAKETIME_DONT_FAKE_MONOTONIC=1");
        json!({"command": ["/usr/bin/env", library, clock, own, QUORATE_BINARY, "agent"]})
    };
    let hello = json!({"Hello": {"version": "0.0.1", "protocol": 1, "machine": "m", "boot": "b", "now": "2026-01-01T00:00:00.000Z"}});
    let length = u32::try_from(hello.to_string().len()).unwrap().to_be_bytes();
    let said = etcd.dir().join("hello");
    std::fs::write(
        &said,
        [&b"\nquorate agent 2\n"[..], &length, hello.to_string().as_bytes()].concat(),
    )
    .unwrap();
    let quorate = auto_mode_setup(&etcd)
        .set("/clusters/0/hosts/h1/transport", off_by("-2"))
        .set("/clusters/0/hosts/h2/transport", off_by("+2"))
        .set("/clusters/0/hosts/h3/transport", json!({"command": ["/bin/cat", said, "-"]}))
        .start();
    await_failing_check(&quorate, &["clock", "h1", "same time server"]);
    await_failing_check(&quorate, &["clock", "h2", "same time server"]);
    await_failing_check(&quorate, &["h3", "uses protocol 1", "Install quorate"]);
}

/// Covers requirements E9, E23 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn diagnoses_unreachable_and_duplicate_hosts() {
    let test = "verdicts::doctor::diagnoses_unreachable_and_duplicate_hosts";
    HostNamespaces::run_test(2, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(2).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let mut quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_verdict(&quorate, "healthy");
        let sshd = "/etc/ssh/sshd_config.d/closed.conf";
        let reload = "systemctl reload ssh";
        machines.shell().run(2, &format!("echo DenyUsers quorate >{sshd} && {reload}"));
        await_failing_check(&quorate, &["h2", "new connections fail"]);
        let hangs = "printf 'Match User quorate\\nForceCommand sleep 600\\n'";
        machines.shell().run(2, &format!("{hangs} >{sshd} && {reload}"));
        await_failing_check(&quorate, &["h2", "new connections fail: no answer within"]);
        machines.shell().run(2, &format!("rm {sshd} && {reload}"));
        quorate.sigterm();
        hosts.disconnect(2);
        machines.shell().run(1, "kill -STOP $(systemctl show -P MainPID ssh)");
        quorate.start();
        await_failing_check(&quorate, &["h1", "sshd does not respond"]);
        await_failing_check(&quorate, &["h2", "the machine or its network is down"]);
        hosts.reconnect(2);
        let astray = json!([
            "/usr/bin/ssh",
            "-F",
            machines.shell().config_path(),
            "root@h2",
            "quorate",
            "agent"
        ]);
        quorate.edit_config(|config| {
            config["clusters"][0]["hosts"]["h1"] = json!({"transport": {"command": astray}});
        });
        await_failing_check(&quorate, &["h2", "is the same machine as h1"]);
    });
}

#[test]
#[ignore = "tier: full"]
fn override_that_names_no_playbook_is_a_warning() {
    let rules = "apiVersion: quorate/v1\nkind: Override\nmetadata: {name: mine, description: Mine.}\n\
                 spec: {response: etcd-database-bloated, mode: auto}\n";
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_rule_file(rules).start();
    let report = quorate.cli(&["doctor", CLUSTER]).stdout;
    let report = report.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["The override mine lets", "etcd-compact", "fewer than three members"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

/// The unit's script passes no arguments on, so they can reach etcd only through a file.
#[test]
#[ignore = "tier: full"]
fn args_setting_decides_how_arguments_are_passed() {
    let test = "verdicts::doctor::args_setting_decides_how_arguments_are_passed";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let (shell, etcd) = (machines.shell(), etcd.forbid_bootstrap());
        let drop_in = "[Service]\nExecStart=\nExecStart=/usr/local/bin/run-etcd\n";
        shell.write_file(1, "/etc/systemd/system/etcd.service.d/script.conf", drop_in);
        shell.write_file(1, "/usr/local/bin/run-etcd", "#!/bin/sh\nexec /usr/bin/etcd\n");
        shell.run(1, "chmod +x /usr/local/bin/run-etcd && systemctl daemon-reload");
        shell.run(1, "systemctl restart etcd");
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_failing_check(&quorate, &["env_file"]);
        quorate.edit_config(|config| {
            config["clusters"][0]["etcd"]["args"] = json!({"env_file": "/etc/default/etcd"});
        });
        await_passing_check(&quorate, "service");
        shell
            .run(1, "rm /etc/systemd/system/etcd.service.d/script.conf && systemctl daemon-reload");
        quorate.edit_config(|config| {
            let member = &mut config["clusters"][0]["etcd"]["members"][0];
            member["args"] = json!({"config_file": "/etc/missing.yaml"});
        });
        await_failing_check(&quorate, &["/etc/missing.yaml"]);
    });
}

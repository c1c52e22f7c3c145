//! Rebuilds on three systemd machines, over SSH with `sudo`.

use std::fs;

use serde_json::json;

use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabSshClient,
        Machines, eventually,
    },
    steps::{
        CLUSTER, assert_new_cluster, assert_rebuilt, attest, auto_mode_setup,
        await_healthy_at_revision, await_run, await_verdict, cluster_view, member_and_cluster_ids,
        send_quorum_alert, send_route_test_alert, shorten_cooldown_and_backoff,
    },
};

/// Restricts the agent on machine `n` to etcd and `paths`, and restricts quorate's SSH key to running the agent.
fn restrict_agent(shell: &LabSshClient, n: u8, paths: &str) {
    let limits = format!(
        "units: [etcd.service]\npaths: [{paths}]\nprograms: [/usr/bin/etcd, /usr/bin/etcdutl]\n"
    );
    shell.write_file(n, "/etc/quorate/agent.yaml", limits);
    let key = "/home/quorate/.ssh/authorized_keys";
    let command = r#"restrict,command="sudo -n /usr/bin/quorate agent" "#;
    shell.run(n, &format!("grep -q ^restrict {key} || sed -i 's|^|{command}|' {key}"));
}

/// The host key of `h1` is not in `known_hosts`. quorate refuses it even though the SSH configuration says
/// `accept-new`.
fn check_unknown_host_key_refused(etcd: &LabEtcd, machines: &Machines<'_>) {
    let config = machines.shell().config_path();
    let known = config.with_file_name("known_hosts");
    let [strict, all] = [config, &known].map(|file| fs::read_to_string(file).unwrap());
    let (_, others) = all.split_once('\n').unwrap();
    let lax = strict.replace("StrictHostKeyChecking yes", "StrictHostKeyChecking accept-new");
    assert_ne!(lax, strict);
    fs::write(config, lax).unwrap();
    fs::write(&known, others).unwrap();
    let quorate = auto_mode_setup(etcd).on_machines(etcd, machines).start();
    eventually(GENEROUS_TIMEOUT, "h1 is refused", || {
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        told.lines().any(|line| line.contains("h1") && line.contains("host key does not match"))
    });
    drop(quorate);
    assert_eq!(fs::read_to_string(&known).unwrap(), others, "no key is learned");
    fs::write(config, strict).unwrap();
    fs::write(&known, &all).unwrap();
}

fn check_non_root_agent_reported(etcd: &LabEtcd, machines: &Machines<'_>) {
    let setup = auto_mode_setup(etcd).on_machines(etcd, machines);
    let quorate = setup.unset("/clusters/0/hosts/h1/become").start();
    eventually(GENEROUS_TIMEOUT, "h1 lacks root", || {
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        told.lines().any(|line| ["FAIL", "m1", "`become: "].iter().all(|part| line.contains(part)))
    });
}

/// The host's administrator limits the agent in a file on the host itself. No inventory setting can widen those limits.
/// Covers requirements C19, C(n), E2 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn agent_enforces_host_allowlist() {
    let test = "platforms::ssh::agent_enforces_host_allowlist";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start()
            .forbid_bootstrap();
        let shell = machines.shell();
        let data = etcd.member("m1").data.display().to_string();
        let all = format!("{data}, /var/backups/etcd");
        check_non_root_agent_reported(&etcd, &machines);
        let block = "/etc/systemd/system/etcd.service.d/zzzz-quorate-block.conf";
        shell.write_file(1, block, "[Unit]\nAssertPathExists=!/\n");
        shell.run(1, "systemctl daemon-reload");
        (1..=3).for_each(|n| {
            restrict_agent(shell, n, if n == 2 { "/var/backups/etcd" } else { &all });
        });
        let said = shell.try_run_as("quorate", 1, "touch /tmp/anything");
        assert!(said.is_err() || shell.try_run(1, "ls /tmp/anything").is_err(), "{said:?}");
        check_unknown_host_key_refused(&etcd, &machines);
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        let doctor = || quorate.cli(&["doctor", CLUSTER]);
        send_route_test_alert(&quorate);
        eventually(GENEROUS_TIMEOUT, "h2 denies its data, and says where that is written", || {
            let said = doctor().stdout;
            said.contains("/etc/quorate/agent.yaml on the host does not allow")
                && said.contains(&data)
        });
        eventually(GENEROUS_TIMEOUT, "that is counted", || {
            quorate
                .metric("quorate_evidence_unknown_total", &[("target", "data"), ("cause", "auth")])
                > Some(0.0)
        });
        restrict_agent(shell, 2, &all);
        eventually(GENEROUS_TIMEOUT, "all is well", || doctor().code == 0);
        assert!(quorate.log().contains("removed a start block"), "{}", quorate.log());
        let revision = etcd.put_many("m1", "k", 100);
        await_healthy_at_revision(&quorate, revision);
        for member in ["m2", "m3"] {
            etcd.stop(member);
            etcd.wipe(member);
        }
        send_quorum_alert(&quorate);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 100);
        // A different machine now answers at the address of `h3`.
        let key = "/etc/ssh/ssh_host_ed25519_key";
        let other = format!("rm {key}* && ssh-keygen -q -t ed25519 -N '' -f {key}");
        shell.run(3, &format!("{other} && systemctl restart ssh && pkill -KILL -x quorate"));
        eventually(GENEROUS_TIMEOUT, "h3 is refused", || {
            doctor().stdout.contains("host key does not match")
        });
    });
}

/// No host has quorate installed. Two share a machine id because they come from one image, and the third has an
/// `agent.yaml` that restricts the agent.
/// Covers requirement E2 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn agent_is_uploaded_to_unrestricted_hosts() {
    let test = "platforms::ssh::agent_is_uploaded_to_unrestricted_hosts";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let shell = machines.shell();
        for n in 1..=3 {
            // Remove the quorate binary that the harness mounted, so that the server has to upload its agent.
            shell.run(n, "umount /usr/bin/quorate && rm -f /usr/bin/quorate");
        }
        let copies = "/var/lib/quorate-agent";
        let old = format!("mkdir {copies} && cd {copies} && touch -d 2020-01-01 aa bb cc dd");
        shell.run(1, &old);
        shell.write_file(3, "/etc/quorate/agent.yaml", "units: [etcd.service]\n");
        shell.write_file(2, "/etc/machine-id", shell.run(1, "cat /etc/machine-id") + "\n");
        let quorate = auto_mode_setup(&etcd)
            .on_machines(&etcd, &machines)
            .set("/clusters/0/agent", json!("push"))
            .start();
        let doctor = || quorate.cli(&["doctor", CLUSTER]).stdout;
        let says = |of: &str, what: &str| {
            let told = doctor();
            told.lines().any(|line| line.contains(of) && line.contains(what))
        };
        eventually(GENEROUS_TIMEOUT, "h3 gets no program", || {
            says("h3", "restricts quorate on the host")
        });
        shell.run(3, "test ! -e /var/lib/quorate-agent && rm /etc/quorate/agent.yaml");
        eventually(GENEROUS_TIMEOUT, "h3 is reached", || says("h3", "  reachable"));
        eventually(GENEROUS_TIMEOUT, "h2 is a clone", || {
            says("h2", "has the same machine ID as h1")
        });
        for n in 1..=3 {
            let left = shell.run(n, &format!("cd {copies} && stat -c '%U %a %s' . ???*"));
            assert!(left.starts_with("root 755 ") && left.lines().count() == 2, "h{n}: {left}");
        }
        assert_eq!(shell.run(1, &format!("ls {copies} | wc -l")), "3", "old ones are removed");
        await_verdict(&quorate, "healthy");
        let revision = etcd.put_many("m1", "k", 50);
        await_healthy_at_revision(&quorate, revision);
        for member in ["m2", "m3"] {
            etcd.stop(member);
            etcd.wipe(member);
        }
        send_quorum_alert(&quorate);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 50);
        // The host's administrator restricts the agent again.
        shell.write_file(3, "/etc/quorate/agent.yaml", "units: [etcd.service]\n");
        shell.run(3, "pkill -KILL -f 'quorate-agent/.* agent$'");
        eventually(GENEROUS_TIMEOUT, "h3 is left alone", || {
            says("h3", "restricts quorate on the host")
        });
    });
}

/// Wipes two of three members and checks the rebuild. The third machine is reached with the first as its jump host.
fn assert_rebuild_over_ssh(test: &str, unit: EtcdInstallKind, with_tls: bool) {
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let layout = if with_tls {
            LabEtcdBuilder::with_members(3).with_tls()
        } else {
            LabEtcdBuilder::with_members(3)
        };
        let etcd = layout.by_systemd(unit, &machines).start().forbid_bootstrap();
        let revision = etcd.put_many("m1", "k", 200);
        let ssh = machines.shell().config_path();
        let jump = format!("Host h3 {}\n  ProxyJump h1\n", hosts.address(3));
        fs::write(ssh, fs::read_to_string(ssh).unwrap() + &jump).unwrap();
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_healthy_at_revision(&quorate, revision);
        send_route_test_alert(&quorate);
        let told = quorate.cli(&["doctor", CLUSTER]);
        assert_eq!(told.code, 0, "{}{}", told.stdout, told.stderr);
        assert!(
            told.stdout.contains("are read in an isolated network namespace"),
            "{}",
            told.stdout
        );
        let before = member_and_cluster_ids(&etcd);
        for member in ["m2", "m3"] {
            etcd.stop(member);
            etcd.wipe(member);
        }
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["succeeded"]);
        assert!(run["id"].is_string());
        assert_rebuilt(&etcd, &quorate, 200);
        assert_new_cluster(&etcd, &before);
        // The repair leaves no systemd files on the machines.
        let shell = machines.shell();
        for n in 1..=3 {
            let left = shell.run(n, "find /etc/systemd /run/systemd -name '*quorate*'");
            assert_eq!(left, "", "h{n}");
        }
        drop(quorate);
        eventually(GENEROUS_TIMEOUT, "the agents have ended", || {
            (1..=3).all(|n| shell.try_run(n, "pgrep -x quorate").is_err())
        });
    });
}

/// Covers requirements B8, B14, B15, E3, E6 (tests/README.md).
#[test]
#[ignore = "tier: ci, versions"]
fn rebuilds_debian_units_with_tls() {
    let test = "platforms::ssh::rebuilds_debian_units_with_tls";
    assert_rebuild_over_ssh(test, EtcdInstallKind::Debian, true);
}

/// Covers requirements B8, B14, B15, E3, E6 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rebuilds_tarball_units_over_ssh() {
    assert_rebuild_over_ssh(
        "platforms::ssh::rebuilds_tarball_units_over_ssh",
        EtcdInstallKind::Tarball,
        false,
    );
}

/// An operator has masked a wiped member. systemd shows a masked unit as empty, so quorate cannot read its settings and
/// the first rebuild fails. After an attestation the member must rejoin, and the run must report the earlier mask.
/// Covers requirements E21, E26 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn masked_member_rejoins_and_is_reported() {
    let test = "platforms::ssh::masked_member_rejoins_and_is_reported";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let quorate = setup.edit_rules("responses", shorten_cooldown_and_backoff).start();
        await_healthy_at_revision(&quorate, revision);
        for member in ["m2", "m3"] {
            etcd.stop(member);
            etcd.wipe(member);
        }
        machines.shell().run(3, "systemctl mask etcd");
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["failed"]);
        assert!(run["failure"].to_string().contains("someone has masked its unit"), "{run}");
        attest(&quorate, &["m3"]);
        eventually(GENEROUS_TIMEOUT, "it is rebuilt", || etcd.count_keys("m2", "k") == Some(50));
        let run = await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 50);
        let told = quorate.cli(&["runs", run["id"].as_str().unwrap()]).stdout;
        assert!(told.contains("m3 was masked before this run"), "{told}");
        let state = "systemctl show --value --property UnitFileState etcd";
        assert_eq!(machines.shell().run(3, state), "enabled");
    });
}

/// After a power cut, the members that do not start by themselves are started. Nothing else is changed.
/// Covers requirement E4 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn stopped_members_start_after_power_loss() {
    let test = "platforms::ssh::stopped_members_start_after_power_loss";
    HostNamespaces::run_test(3, test, |hosts| {
        let mut machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Tarball, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let quorate = setup.set("/watch/timeout", json!("3s")).start();
        await_healthy_at_revision(&quorate, revision);
        quorate.cli(&["doctor", CLUSTER]);
        let before = member_and_cluster_ids(&etcd);
        for n in [2, 3] {
            // The condition keeps etcd from starting at boot.
            let drop_in = "/etc/systemd/system/etcd.service.d/late.conf";
            machines.shell().write_file(n, drop_in, "[Unit]\nConditionPathExists=/srv/booted\n");
            machines.power_cut(n);
            machines.boot(n);
            machines.shell().run(n, "systemctl is-system-running --wait; touch /srv/booted");
        }
        machines.shell().run(2, "systemctl disable etcd");
        // A start does not need a writable backup directory.
        machines.shell().run(3, "mount --bind -o ro /var/backups/etcd /var/backups/etcd");
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
        assert!(run.to_string().contains("The unit of m2 is disabled"), "{run:#}");
        assert_eq!(etcd.pid("m2"), None, "somebody may want it off");
        etcd.start("m2");
        eventually(GENEROUS_TIMEOUT, "m2 serves", || etcd.status("m2").is_some());
        assert_eq!(member_and_cluster_ids(&etcd), before, "it is the same cluster");
        assert_eq!(etcd.count_keys("m3", "k"), Some(50));
    });
}

/// Covers requirement E8 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn probe_queries_systemd_only_after_changes() {
    let test = "platforms::ssh::probe_queries_systemd_only_after_changes";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_verdict(&quorate, "single");
        let look_after = |script: &str| {
            machines.shell().run(1, script);
            let plan = json!({"playbook": "etcd-start-members", "cluster": CLUSTER});
            assert_eq!(quorate.post("plans", &plan).code, 200);
            cluster_view(&quorate).to_string()
        };
        let pid = machines.shell().run(1, "systemctl show --property MainPID --value etcd");
        let shown = format!(r#""pid {pid}""#);
        let flag = "mkdir -p /run/systemd/system/etcd.service.d && cd $_ && \
            printf '[Service]\\nEnvironment=ETCD_FORCE_NEW_CLUSTER=true\\n' >flag.conf";
        let page = look_after(flag);
        assert!(page.contains(&shown) && !page.contains("from the next start on"), "{page}");
        let page = look_after("systemctl daemon-reload");
        assert!(page.contains("from the next start on"), "{page}");
        let page = look_after("mount --bind /bin/false /bin/systemctl");
        assert!(page.contains(&shown), "{page}");
        let page = look_after("umount -l /bin/systemctl && systemctl stop etcd");
        assert!(page.contains("no process"), "{page}");
    });
}

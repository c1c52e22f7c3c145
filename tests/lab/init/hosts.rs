//! `init` inspects systemd machines over SSH.

use std::fs;

use serde_json::json;

use super::{doctor, init_etcd, text};
use crate::harness::{Hosts, Layout, Machines, Tools, Unit};

/// Follows the getting started guide: nothing is typed into the configuration.
#[test]
#[ignore = "tier: ci"]
fn systemd_hosts_reach_a_green_doctor() {
    Hosts::with(3, "init::hosts::systemd_hosts_reach_a_green_doctor", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = Layout::of(3).with_tls().by_systemd(Unit::Debian, &machines).start();
        let shell = machines.shell();
        let key = Tools::host_root().join("home/quorate/.ssh/id_ed25519");
        let known = shell.config().with_file_name("known_hosts");
        let ssh =
            ["--ssh-user=quorate", "--ssh-key", text(&key), "--ssh-known-hosts", text(&known)];
        let files = || shell.run(1, "find /etc /var/backups /var/lib/etcd | sort");
        let before = files();
        let output = init_etcd(&etcd, &ssh);
        assert_eq!(files(), before);
        assert_eq!(output.guesses(), [""; 0]);
        let section = &output.clusters()[0]["etcd"];
        assert_eq!(section["service"], json!({"systemd": "etcd.service"}));
        assert_eq!(section["data_dir"], "/var/lib/etcd/default");
        assert_eq!(doctor(&output.stdout).code, 0);

        let keys = fs::read_to_string(&known).unwrap();
        let (_, without_first) = keys.split_once('\n').unwrap();
        fs::write(&known, without_first).unwrap();
        let output = init_etcd(&etcd, &ssh);
        assert!(output.stderr.contains("host of m1") && output.stderr.contains("host key"));
        assert_eq!(output.guesses(), ["etcd", "etcdutl", "service", "data_dir"]);
        assert_eq!(fs::read_to_string(&known).unwrap(), without_first);
    });
}

#[test]
#[ignore = "tier: full"]
fn unit_variants_are_detected() {
    Hosts::with(1, "init::hosts::unit_variants_are_detected", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = Layout::of(1).by_systemd(Unit::Tarball, &machines).start();
        let (shell, member) = (machines.shell(), etcd.member("m1"));

        let without_ssh = init_etcd(&etcd, &[]);
        assert_eq!(without_ssh.guesses(), ["ssh", "service", "data_dir", "etcd", "etcdutl"]);
        assert_eq!(without_ssh.clusters()[0]["etcd"]["tools"]["etcd"], "/usr/local/bin/etcd");

        let config = json!({
            "name": "m1", "data-dir": "etcd", "listen-peer-urls": member.peer,
            "listen-client-urls": member.client, "advertise-client-urls": member.client,
            "initial-advertise-peer-urls": member.peer,
        });
        shell.write_file(1, "/etc/kv.yaml", serde_yaml::to_string(&config).unwrap());
        let restart_with = |command: &str| {
            let unit = format!(
                "[Service]\nType=notify\nNotifyAccess=all\nWorkingDirectory=/var/lib\nExecStart={command}\n"
            );
            shell.write_file(1, "/etc/systemd/system/kv.service", unit);
            shell.run(1, "systemctl daemon-reload && systemctl stop etcd && systemctl restart kv");
            init_etcd(&etcd, &["--ssh-config", text(shell.config())])
        };
        let output = restart_with("/usr/bin/etcd --config-file /etc/kv.yaml");
        let section = &output.clusters()[0]["etcd"];
        assert_eq!(section["service"], json!({"systemd": "kv.service"}));
        assert_eq!(section["args"], json!({"config_file": "/etc/kv.yaml"}));
        assert_eq!(section["data_dir"], "/var/lib/etcd");

        // Here etcd is only a child of some service, as under cron.
        let output = restart_with("/bin/sh -c '/usr/bin/etcd --config-file /etc/kv.yaml; true'");
        assert_eq!(output.guesses(), ["service"]);
        assert!(!output.stdout.contains("kv.service"));
    });
}

#[test]
#[ignore = "tier: full"]
fn kubeadm_manifest_is_detected() {
    Hosts::with(1, "init::hosts::kubeadm_manifest_is_detected", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let etcd = Layout::of(1).with_tls().by_systemd(Unit::Kubeadm, &machines).start();
        let inspected = init_etcd(&etcd, &["--ssh-config", text(machines.shell().config())]);
        assert_eq!(inspected.guesses(), [""; 0]);
        for output in [inspected, init_etcd(&etcd, &[])] {
            let section = &output.clusters()[0]["etcd"];
            assert_eq!(section["service"]["static_pod"], "/etc/kubernetes/manifests/etcd.yaml");
            assert_eq!(section["data_dir"], "/var/lib/etcd");
        }
    });
}

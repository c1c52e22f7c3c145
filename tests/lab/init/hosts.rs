//! `init` inspects systemd machines over SSH.

use std::fs;

use serde_json::json;

use super::{path_str, run_doctor, run_init_on_etcd};
use crate::harness::{EtcdInstallKind, HostNamespaces, LabEtcdBuilder, LabTools, Machines};

/// A user that cannot log in, so that `init` has to guess from what etcd publishes.
const UNKNOWN_USER: &str = "--ssh-user=unknown";

/// Follows the getting started guide: nothing is typed into the configuration.
#[test]
#[ignore = "tier: ci"]
fn systemd_hosts_reach_a_green_doctor() {
    HostNamespaces::run_test(3, "init::hosts::systemd_hosts_reach_a_green_doctor", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .with_tls()
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start()
            .forbid_bootstrap();
        let shell = machines.shell();
        let key = LabTools::host_root().join("home/quorate/.ssh/id_ed25519");
        let known = shell.config_path().with_file_name("known_hosts");
        let ssh = [
            "--ssh-user=quorate",
            "--ssh-key",
            path_str(&key),
            "--ssh-known-hosts",
            path_str(&known),
        ];
        let files = || shell.run(1, "find /etc /var/backups /var/lib/etcd | sort");
        let before = files();
        let output = run_init_on_etcd(&etcd, &ssh);
        assert_eq!(files(), before);
        assert_eq!(output.guessed_keys(), [""; 0]);
        let section = &output.checked_clusters()[0]["etcd"];
        assert_eq!(section["service"], json!({"systemd": "etcd.service"}));
        assert_eq!(section["data_dir"], "/var/lib/etcd/default");
        assert_eq!(run_doctor(&output.stdout).code, 0);

        let keys = fs::read_to_string(&known).unwrap();
        let (_, without_first) = keys.split_once('\n').unwrap();
        fs::write(&known, without_first).unwrap();
        let output = run_init_on_etcd(&etcd, &ssh);
        assert!(output.stderr.contains("host of m1") && output.stderr.contains("host key"));
        assert_eq!(output.guessed_keys(), ["etcd", "etcdutl", "service", "data_dir"]);
        assert_eq!(fs::read_to_string(&known).unwrap(), without_first);
    });
}

#[test]
#[ignore = "tier: full"]
fn unit_variants_are_detected() {
    HostNamespaces::run_test(1, "init::hosts::unit_variants_are_detected", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Tarball, &machines).start();
        let (shell, member) = (machines.shell(), etcd.member("m1"));

        let without_ssh = run_init_on_etcd(&etcd, &[]);
        assert_eq!(without_ssh.guessed_keys(), [""; 0]);
        let backups = json!({"keep": {"hourly": 6, "daily": 7, "weekly": 2}});
        assert_eq!(
            without_ssh.checked_clusters()[0]["etcd"],
            json!({"endpoints": [member.client], "backups": backups})
        );

        let refused =
            run_init_on_etcd(&etcd, &[UNKNOWN_USER, "--ssh-config", path_str(shell.config_path())]);
        assert_eq!(refused.guessed_keys(), ["service", "data_dir", "etcd", "etcdutl"]);
        assert_eq!(refused.checked_clusters()[0]["etcd"]["tools"]["etcd"], "/usr/local/bin/etcd");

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
            run_init_on_etcd(&etcd, &["--ssh-config", path_str(shell.config_path())])
        };
        let output = restart_with("/usr/bin/etcd --config-file /etc/kv.yaml");
        let section = &output.checked_clusters()[0]["etcd"];
        assert_eq!(section["service"], json!({"systemd": "kv.service"}));
        assert_eq!(section["args"], json!({"config_file": "/etc/kv.yaml"}));
        assert_eq!(section["data_dir"], "/var/lib/etcd");

        // Here etcd is only a child of some service, as under cron.
        let output = restart_with("/bin/sh -c '/usr/bin/etcd --config-file /etc/kv.yaml; true'");
        assert_eq!(output.guessed_keys(), ["service"]);
        assert!(!output.stdout.contains("kv.service"));
    });
}

#[test]
#[ignore = "tier: full"]
fn kubeadm_manifest_is_detected() {
    HostNamespaces::run_test(1, "init::hosts::kubeadm_manifest_is_detected", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let etcd = LabEtcdBuilder::with_members(1)
            .with_tls()
            .by_systemd(EtcdInstallKind::Kubeadm, &machines)
            .start();
        let inspected =
            run_init_on_etcd(&etcd, &["--ssh-config", path_str(machines.shell().config_path())]);
        assert_eq!(inspected.guessed_keys(), [""; 0]);
        let refused = run_init_on_etcd(
            &etcd,
            &[UNKNOWN_USER, "--ssh-config", path_str(machines.shell().config_path())],
        );
        for output in [inspected, refused] {
            let section = &output.checked_clusters()[0]["etcd"];
            assert_eq!(section["service"]["static_pod"], "/etc/kubernetes/manifests/etcd.yaml");
            assert_eq!(section["data_dir"], "/var/lib/etcd");
        }
    });
}

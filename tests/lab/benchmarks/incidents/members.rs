//! Faults of a three-member etcd cluster on systemd machines.

use super::{Case, Deployment, text_of};
use crate::{
    harness::{EtcdInstallKind, HostNamespaces, LabEtcd, LabEtcdBuilder, Machines},
    steps::await_healthy_at_revision,
};

/// Small enough to fill within seconds, so that no alert warns of it first.
const QUOTA_FLAG: &str = "--quota-backend-bytes=16777216";
/// The kinds of notification that are about the cluster's outage, and not about quorate's view of it.
const OUTAGE_KINDS: [&str; 3] = ["down", "ask", "escalate"];

/// Runs `body` once quorate has seen a healthy cluster with some data.
fn with_cluster(
    hosts: &HostNamespaces,
    body: impl FnOnce(&Machines<'_>, &LabEtcd, &mut Deployment),
) {
    let machines = Machines::boot_all(hosts);
    let etcd = LabEtcdBuilder::with_members(3)
        .arg(QUOTA_FLAG)
        .by_systemd(EtcdInstallKind::Debian, &machines)
        .start()
        .forbid_bootstrap();
    let shell = machines.shell();
    for n in 1..=hosts.count() {
        // systemd would restart a killed member by itself.
        shell.write_file(
            n,
            "/etc/systemd/system/etcd.service.d/lab.conf",
            "[Service]\nRestart=no\n",
        );
        shell.run(n, "systemctl daemon-reload");
    }
    let revision = etcd.put_many("m1", "k", 200);
    let metrics: Vec<String> = etcd.members().iter().map(|it| it.metrics.clone()).collect();
    let flags = [
        format!("--endpoints={}", etcd.member("m1").client),
        format!("--ssh-config={}", shell.config_path().display()),
    ];
    let mut deployment = Deployment::start(&etcd, &[("kube-etcd", &metrics)], &flags, |_| ());
    await_healthy_at_revision(&deployment.quorate, revision);
    body(&machines, &etcd, &mut deployment);
}

pub(super) fn two_killed(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |_, etcd, deployment| {
        let fault = || ["m2", "m3"].into_iter().for_each(|name| etcd.kill9(name));
        // A write without a leader would block for seconds.
        let is_writable = |_: &Deployment| {
            (etcd.pid("m2").is_some() || etcd.pid("m3").is_some())
                && etcd.put("m1", "after", "the fault").is_ok()
        };
        case.measure(deployment, fault, is_writable);
    });
}

pub(super) fn two_destroyed(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |_, etcd, deployment| {
        let fault = || ["m2", "m3"].into_iter().for_each(|name| etcd.destroy(name));
        case.measure(deployment, fault, |it| it.has_request("etcd-rebuild-hosts"));
    });
}

pub(super) fn two_vanished(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |machines, _, deployment| {
        let fault = || [2, 3].into_iter().for_each(|n| machines.power_switch(n).switch_off());
        case.measure(deployment, fault, |it| {
            let is_outage = |page: &serde_json::Value| {
                page["class"] == "outage" && page["severity"] == "critical"
            };
            it.pages()
                .values()
                .any(|page| is_outage(page) || OUTAGE_KINDS.contains(&text_of(&page["class"])))
        });
    });
}

pub(super) fn one_killed(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |_, etcd, deployment| {
        case.measure(deployment, || etcd.kill9("m3"), |it| it.has_request("etcd-start-members"));
    });
}

pub(super) fn no_space(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |_, etcd, deployment| {
        let fault = || {
            etcd.fill_to_quota("m1", 1);
        };
        case.measure(deployment, fault, |it| it.has_request("etcd-free-space"));
    });
}

pub(super) fn torn_wal(case: &Case, hosts: &HostNamespaces) {
    with_cluster(hosts, |machines, etcd, deployment| {
        // etcd repairs a torn last record by itself, so damage one that other records follow.
        let tear = format!(
            "cd {}/member/wal && printf 'torn%.0s' $(seq 64) | dd of=$(ls *.wal) bs=1 seek=4096 conv=notrunc",
            etcd.member("m3").data.display()
        );
        let fault = || {
            etcd.kill9("m3");
            machines.shell().run(3, &tear);
        };
        case.measure(deployment, fault, |it| {
            it.approve("etcd-start-members");
            it.has_request("etcd-replace-member")
        });
    });
}

//! A majority of etcd's hosts hangs or is off, and comes back with its data through `fence_ipmilan`.

use serde_json::json;

use super::{FailureReport, await_nth_run};
use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabPowerController,
        LabPrometheus, LabQuorate, Machines, eventually,
    },
    kubernetes::rbac::approve,
    membership::replacement::send_members_down_alert,
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_run, await_verdict,
        member_and_cluster_ids, resolve_quorum_alert, runs, send_quorum_alert,
    },
};

const KEY_COUNT: u32 = 200;

/// Calls `outage` with three members in `auto` mode. Asserts that afterwards they are the same members with all their
/// keys, and that exactly `playbooks` have run.
#[track_caller]
fn assert_recovers(
    test: &str,
    playbooks: &[&str],
    outage: impl FnOnce(&Machines<'_>, &LabQuorate),
) {
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let controllers = [2, 3].map(|n| LabPowerController::start_ipmi(&machines, n));
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", KEY_COUNT);
        // Prometheus is the second source that a silent member needs to count as down.
        let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).start();
        eventually(GENEROUS_TIMEOUT, "the members are scraped", || {
            prometheus.query("sum(up)") == Some(3.0)
        });
        // A probe of a silent host takes several seconds, which the samples must allow for.
        let quorate = auto_mode_setup(&etcd)
            .on_machines(&etcd, &machines)
            .prometheus(&prometheus)
            .with_grace_period("{for: 9s, samples: 2, max_gap: 9s}")
            .set("/clusters/0/hosts/h2/power", controllers[0].ipmi_setting())
            .set("/clusters/0/hosts/h3/power", controllers[1].ipmi_setting())
            .start();
        let _report = FailureReport(&quorate);
        await_healthy_at_revision(&quorate, revision);
        eventually(GENEROUS_TIMEOUT, "quorate has seen the scrapes", || {
            quorate.cli(&["clusters", CLUSTER]).stdout.matches("prometheus  1").count() == 3
        });
        let before = member_and_cluster_ids(&etcd);

        outage(&machines, &quorate);

        await_verdict(&quorate, "healthy");
        for name in ["m1", "m2", "m3"] {
            eventually(GENEROUS_TIMEOUT, &format!("{name} has every key"), || {
                etcd.count_keys(name, "k") == Some(i64::from(KEY_COUNT))
            });
        }
        assert_eq!(member_and_cluster_ids(&etcd), before);
        let started: Vec<_> = runs(&quorate).iter().map(|run| run["playbook"].clone()).collect();
        assert_eq!(json!(started), json!(playbooks));
    });
}

/// One cycle restores the quorum, so the second host waits for a request of its own.
#[test]
#[ignore = "tier: full"]
fn frozen_hosts_are_cycled_after_approval() {
    let test = "power::etcd_hosts::frozen_hosts_are_cycled_after_approval";
    assert_recovers(test, &["etcd-power-cycle"; 2], |machines, quorate| {
        let answering =
            || [2, 3].into_iter().filter(|n| machines.shell().try_run(*n, "true").is_ok()).count();
        machines.freeze(2);
        machines.freeze(3);
        send_quorum_alert(quorate);
        await_nth_run(quorate, 1, "etcd-power-cycle");
        let request = await_run(quorate, &["awaiting_approval"]);
        assert!(request["ask"]["why"].to_string().contains("healthy majority"), "{request:#}");
        assert!([2, 3].into_iter().all(|n| machines.power_switch(n).is_on()));
        approve(quorate, &request);
        await_run(quorate, &["succeeded"]);
        await_verdict(quorate, "degraded");
        assert_eq!(answering(), 1);

        resolve_quorum_alert(quorate);
        send_members_down_alert(quorate);
        await_nth_run(quorate, 2, "etcd-power-cycle");
        approve(quorate, &await_run(quorate, &["awaiting_approval"]));
        await_run(quorate, &["succeeded"]);
    });
}

#[test]
#[ignore = "tier: full"]
fn hosts_that_are_off_are_powered_on() {
    let test = "power::etcd_hosts::hosts_that_are_off_are_powered_on";
    assert_recovers(test, &["etcd-power-on"], |machines, quorate| {
        for n in [2, 3] {
            machines.power_switch(n).switch_off();
        }
        send_quorum_alert(quorate);
        await_nth_run(quorate, 1, "etcd-power-on");
        approve(quorate, &await_run(quorate, &["awaiting_approval"]));
        await_run(quorate, &["succeeded"]);
    });
}

//! Members that were stopped on purpose are started only with approval.

use serde_json::{Value, json};

use crate::{
    harness::{
        EtcdInstallKind, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate, Machines,
        QuorateSetup,
    },
    steps::{
        CLUSTER, SHORT_GRACE, auto_mode_setup, await_healthy_at_revision, await_run, cli_stdout,
        send_quorum_alert,
    },
};

/// Lets quorate start members without approval, however they ended.
pub(crate) fn with_unattended_starts(setup: QuorateSetup) -> QuorateSetup {
    setup.set("/clusters/0/policy", json!([{"playbooks": ["etcd-start-members"], "mode": "auto"}]))
}

/// Asserts that `m2` and `m3` stay down until a request that mentions `why` is approved.
#[track_caller]
fn assert_start_asks(etcd: &LabEtcd, quorate: &LabQuorate, why: &str) {
    send_quorum_alert(quorate);
    let run = await_run(quorate, &["awaiting_approval"]);
    assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
    assert!(run["ask"]["why"].as_str().is_some_and(|text| text.contains(why)), "{run:#}");
    assert_eq!((etcd.pid("m2"), etcd.pid("m3")), (None, None));
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "the work is done"]);
    await_run(quorate, &["succeeded"]);
    assert_eq!(etcd.count_keys("m3", "k"), Some(5));
}

/// Without a supervisor, the WAL directory shows the stop. The last member is stopped without a quorum.
#[test]
#[ignore = "tier: ci, versions"]
fn clean_stop_asks() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    etcd.kill9("m1");
    etcd.stop("m2");
    etcd.stop("m3");
    assert_start_asks(&etcd, &quorate, "Someone has stopped m2 and m3 cleanly. Check");
}

#[test]
#[ignore = "tier: full"]
fn policy_entry_starts_cleanly_stopped_members() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = with_unattended_starts(auto_mode_setup(&etcd)).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    etcd.member_names().for_each(|name| etcd.stop(name));
    send_quorum_alert(&quorate);
    assert_eq!(await_run(&quorate, &["succeeded"])["ask"], Value::Null);
}

/// `m3` is stopped with SIGKILL, so only systemd knows that it did not crash.
#[test]
#[ignore = "tier: full"]
fn systemd_record_comes_first() {
    HostNamespaces::run_test(3, "membership::stopped::systemd_record_comes_first", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let shell = machines.shell();
        for (n, setting) in [(2, "Restart=no"), (3, "KillSignal=SIGKILL")] {
            let drop_in = "/etc/systemd/system/etcd.service.d/own.conf";
            shell.write_file(n, drop_in, format!("[Service]\n{setting}\n"));
            shell.run(n, "systemctl daemon-reload");
        }
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
        etcd.kill9("m2");
        etcd.stop("m3");
        assert_start_asks(&etcd, &quorate, "Someone has stopped m3 cleanly. Check");
    });
}

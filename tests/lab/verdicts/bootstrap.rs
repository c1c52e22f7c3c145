//! `doctor` finds the members that would form an empty cluster if they lost their data.

use serde_json::json;

use super::doctor::{await_failing_check, await_passing_check, await_warning};
use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabKubernetes, Machines,
        eventually,
    },
    rebuild::server_backups::endpoints_setup,
    steps::{auto_mode_setup, await_verdict},
};

#[test]
#[ignore = "tier: ci"]
fn start_command_with_new_state_fails_doctor() {
    let etcd = LabEtcdBuilder::with_members(2).start();
    let quorate = auto_mode_setup(&etcd).start();
    await_failing_check(&quorate, &["m2", "initial-cluster-state=existing in its start command"]);
    let etcd = etcd.forbid_bootstrap();
    await_passing_check(&quorate, "service");

    etcd.destroy("m1");
    etcd.destroy("m2");
    drop(etcd.try_start("m1", &[]));
    eventually(GENEROUS_TIMEOUT, "m1 refuses to start", || {
        etcd.pid("m1").is_none() && etcd.log("m1").contains("cannot fetch cluster info")
    });
}

/// The setting counts as soon as the unit has it, without a restart.
#[test]
#[ignore = "tier: full"]
fn unit_with_default_state_fails_doctor() {
    HostNamespaces::run_test(
        1,
        "verdicts::bootstrap::unit_with_default_state_fails_doctor",
        |hosts| {
            let machines = Machines::boot_all(hosts);
            let etcd = LabEtcdBuilder::with_members(1)
                .by_systemd(EtcdInstallKind::Debian, &machines)
                .start();
            let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
            await_failing_check(
                &quorate,
                &["m1", "initial-cluster-state=new", "systemctl cat etcd"],
            );
            let _etcd = etcd.forbid_bootstrap();
            await_passing_check(&quorate, "service");
        },
    );
}

#[test]
#[ignore = "tier: full"]
fn mirror_pod_with_default_state_is_a_warning() {
    let etcd = LabEtcdBuilder::with_members(2).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    for (name, state) in [("m1", None), ("m2", Some("--initial-cluster-state=existing"))] {
        let peer = format!("--initial-advertise-peer-urls={}", etcd.member(name).peer);
        let command: Vec<_> = ["etcd", &peer].into_iter().chain(state).collect();
        let pod = json!({
            "metadata": {
                "name": format!("etcd-{name}"),
                "labels": {"component": "etcd"},
                "annotations": {"kubernetes.io/config.mirror": name},
            },
            "spec": {"nodeName": name, "containers": [{"name": "etcd", "image": "etcd", "command": command}]},
        });
        kubernetes.create_object("/api/v1/namespaces/kube-system/pods", &pod);
    }
    let section = json!({"kubeconfig": kubernetes.kubeconfig()});
    let quorate = endpoints_setup(&etcd).set("/clusters/0/kubernetes", section).start();
    await_verdict(&quorate, "healthy");
    await_warning(&quorate, &["The static pod of m1 has initial-cluster-state=new"]);
}

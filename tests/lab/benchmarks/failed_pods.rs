//! Measures the deletion of failed pods, beside kubectl.

use std::{
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use serde_json::json;

use super::{peak_memory_kb, report_duration, report_figure};
use crate::{
    harness::{LabEtcdBuilder, LabKubernetes, LabTools},
    kubernetes::{
        changes::create_pod_in_phase,
        rbac::approve,
        resources::{CORE, playbooks, request_run, start_with_own_role},
    },
    steps::await_run,
};

const PODS: usize = 2500;
const CREATORS: usize = 4;

const DELETE_STEP: &str = r"
    - name: delete
      kubernetes.delete_pods: {namespace: default, state: failed}
";

fn create_failed_pods(kubernetes: &LabKubernetes) {
    thread::scope(|scope| {
        for first in 0..CREATORS {
            scope.spawn(move || {
                for index in (first..PODS).step_by(CREATORS) {
                    create_pod_in_phase(kubernetes, &format!("failed-{index}"), "Failed");
                }
            });
        }
    });
}

#[test]
#[ignore = "tier: all"]
fn of_a_namespace() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let mut quorate =
        start_with_own_role(&etcd, &kubernetes, &playbooks(&[("clean", DELETE_STEP)]));
    let assert_no_pods = || assert_eq!(kubernetes.get(&format!("{CORE}/pods"))["items"], json!([]));

    create_failed_pods(&kubernetes);
    let (idle_kb, began) =
        (peak_memory_kb(&quorate.daemon().pid().unwrap().to_string()), Instant::now());
    approve(&quorate, &request_run(&quorate, "clean", "none"));
    await_run(&quorate, &["succeeded"]);
    report_duration("quorate_ms", began.elapsed());
    report_figure(
        "extra_kb",
        &(peak_memory_kb(&quorate.daemon().pid().unwrap().to_string()) - idle_kb).to_string(),
    );
    assert_no_pods();

    create_failed_pods(&kubernetes);
    let mut kubectl = Command::new(LabTools::kubernetes_bin_dir().join("kubectl"));
    kubectl
        .arg("--kubeconfig")
        .arg(kubernetes.kubeconfig())
        .arg("--cache-dir")
        .arg(kubernetes.dir().join("cache"));
    kubectl.args(["delete", "pods", "--field-selector=status.phase=Failed", "--wait=false"]);
    let began = Instant::now();
    assert!(kubectl.stdout(Stdio::null()).status().unwrap().success());
    report_duration("kubectl_ms", began.elapsed());
    assert_no_pods();
}

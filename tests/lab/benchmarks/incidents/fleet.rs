//! Dead nodes in a cluster that runs its own monitoring, or has a response of the user's.

use std::fs;

use serde_json::json;

use super::{
    Case,
    nodes::{PowerControl, stateful_set, with_nodes},
    text_of,
};
use crate::harness::{GENEROUS_TIMEOUT, HostNamespaces, LabWebhookBody, eventually};
use crate::steps::CLUSTER;

const MONITORING: [&str; 2] = ["prometheus", "alertmanager"];

/// A node response without `concurrency`, whose run waits for a repair by hand.
const OWN_RESPONSE: &str = r#"
apiVersion: quorate/v1
kind: Response
metadata: {name: gpu-error, description: A GPU reports an error.}
spec:
  about: node
  subject: [cluster, node]
  signals: {xid: '{alertname="GpuXidError"}'}
  when: 'signals.xid.firing > 0'
  confirm: 'signals.xid.firing > 0'
  grace: {for: 10s}
  ladder: [{playbook: quarantine-gpu, with: {node: "${subject.node}"}}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: quarantine-gpu, description: Taint the node until its GPU is replaced.}
spec:
  destroys: nothing
  timeout: 1h
  params: {node: {type: node, required: true}}
  steps:
    - name: taint
      kubernetes.taint: {node: "${params.node}", key: example.com/gpu-error, effect: NoSchedule}
    - name: replaced
      wait: {until: '"example.com/gpu-replaced" in nodes[params.node].labels', timeout: 50m, poll: 30s}
"#;

/// Prometheus and Alertmanager stop with their node in every case. Simulated pods stand for them in the cluster.
pub(super) fn monitoring_node_fenced(case: &Case, _: &HostNamespaces) {
    with_nodes(5, PowerControl::Present, |workload, deployment| {
        deployment.quorate.edit_config(|config| {
            let cluster = &mut config["clusters"][0];
            cluster["policy"] = json!([{"playbooks": ["node-fence"], "mode": "auto"}]);
            cluster["kubernetes"]["nodes"]["power"]["verified"] = json!(true);
        });
        deployment.quorate.kill9();
        deployment.quorate.start();
        let pool = json!({"pool": "monitoring"});
        workload.label_node("n1", &pool);
        for name in MONITORING {
            let mut set = stateful_set(name, 1);
            set["spec"]["template"]["spec"]["nodeSelector"] = pool.clone();
            workload
                .kubernetes
                .create_object("/apis/apps/v1/namespaces/default/statefulsets", &set);
        }
        let run_on = |node: &str| {
            MONITORING.iter().all(|name| {
                let pod =
                    workload.kubernetes.get(&format!("/api/v1/namespaces/default/pods/{name}-0"));
                pod["status"]["phase"] == "Running" && text_of(&pod["spec"]["nodeName"]) == node
            })
        };
        eventually(GENEROUS_TIMEOUT, "monitoring runs on n1", || run_on("n1"));
        workload.label_node("n2", &pool);
        let case = Case { stops_monitoring: true, ..*case };
        case.measure(deployment, || workload.kill_machine("n1"), |_| run_on("n2"));
    });
}

pub(super) fn own_response_waiting(case: &Case, _: &HostNamespaces) {
    with_nodes(8, PowerControl::Present, |workload, deployment| {
        fs::write(deployment.quorate.path("gpu.yaml"), OWN_RESPONSE).unwrap();
        deployment.quorate.edit_config(|config| {
            config["rules"] = json!(["builtin", "gpu.yaml"]);
            config["clusters"][0]["policy"] =
                json!([{"playbooks": ["quarantine-gpu"], "mode": "auto"}]);
        });
        deployment.quorate.kill9();
        deployment.quorate.start();
        // One run waits for its repair, and the second incident for its turn.
        for node in ["n2", "n3"] {
            let alert = LabWebhookBody::firing("GpuXidError", &jiff::Timestamp::now().to_string());
            let alert = alert.label("cluster", CLUSTER).label("node", node);
            assert_eq!(deployment.quorate.post_webhook(&alert).code, 200);
        }
        eventually(2 * GENEROUS_TIMEOUT, "the user's response has tainted a node", || {
            workload.kubernetes.get("/api/v1/nodes").to_string().contains("example.com/gpu-error")
        });
        case.measure(deployment, || workload.kill_machine("n1"), |it| it.has_request("node-fence"));
    });
}

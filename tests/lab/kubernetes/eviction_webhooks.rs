//! Drains where an admission webhook refuses every eviction and an operator moves the pod, as with Strimzi's Drain
//! Cleaner.

use std::{
    future::ready,
    net::Ipv4Addr,
    process::Command,
    sync::{Arc, Mutex},
};

use axum::{Json, Router, routing::post};
use serde_json::{Value, json};

use crate::{
    harness::{
        Certs, GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, block_on_shared_runtime,
        eventually, traffic::https,
    },
    kubernetes::rbac::{approve, await_node_verdict, propose_manual_run, start_with_drain_role},
    steps::{await_run, step_output},
};

const PODS_PATH: &str = "/api/v1/namespaces/default/pods";
const DRAIN_N1: [&str; 2] = ["node-drain", "--set=node=n1"];

/// A webhook that refuses the eviction of each pod `broker-CODE` with that status code.
struct RefusingWebhook {
    /// The pod of each eviction that was not a dry run.
    evictions: Arc<Mutex<Vec<String>>>,
}

impl RefusingWebhook {
    /// Creates the pods on `n1`, and waits until the webhook guards them.
    #[track_caller]
    fn guard(kubernetes: &LabKubernetes, pods: &[&str]) -> Self {
        let evictions: Arc<Mutex<Vec<String>>> = Arc::default();
        let recorded = Arc::clone(&evictions);
        let refuse = move |Json(mut review): Json<Value>| {
            let request = review["request"].take();
            let pod = request["name"].as_str().unwrap();
            if request["dryRun"] != true {
                recorded.lock().unwrap().push(pod.to_owned());
            }
            let code: u16 = pod.trim_start_matches("broker-").parse().unwrap();
            let status = json!({"code": code, "message": "the operator will move it"});
            review["response"] = json!({"uid": request["uid"], "allowed": false, "status": status});
            ready(Json(review))
        };
        let certs =
            Certs::write(&kubernetes.dir().join("webhook"), &[Ipv4Addr::LOCALHOST.into()], None);
        let routes = Router::new().route("/", post(refuse));
        let url = block_on_shared_runtime(https::serve(&certs, |_| routes));
        let ca = Command::new("base64").arg("--wrap=0").arg(certs.ca()).output().unwrap().stdout;
        let hook = json!({
            "name": "mover.example.org", "admissionReviewVersions": ["v1"], "sideEffects": "NoneOnDryRun",
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/eviction"]}],
            "clientConfig": {"url": url, "caBundle": String::from_utf8(ca).unwrap()},
        });
        kubernetes.create_object(
            "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
            &json!({"metadata": {"name": "mover"}, "webhooks": [hook]}),
        );
        for pod in pods {
            let owner = json!({"apiVersion": "example.org/v1", "kind": "PodSet", "name": "broker", "uid": "1", "controller": true});
            let spec = json!({"nodeName": "n1", "containers": [{"name": "a", "image": "broker"}]});
            let metadata = json!({"name": pod, "ownerReferences": [owner]});
            kubernetes.create_object(PODS_PATH, &json!({"metadata": metadata, "spec": spec}));
        }
        let rehearsal = format!("{PODS_PATH}/{}/eviction?dryRun=All", pods[0]);
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pods[0]}});
        eventually(GENEROUS_TIMEOUT, "the webhook is in force", || {
            kubernetes.post_for_response(&rehearsal, &eviction).to_string().contains("will move it")
        });
        Self { evictions }
    }

    fn eviction_count(&self, pod: &str) -> usize {
        self.evictions.lock().unwrap().iter().filter(|name| *name == pod).count()
    }

    /// Deletes the pod as its operator would, once the drain has been refused and has tried again.
    #[track_caller]
    fn move_after_retry(&self, kubernetes: &LabKubernetes, pod: &str) {
        eventually(GENEROUS_TIMEOUT, &format!("the eviction of {pod} is repeated"), || {
            self.eviction_count(pod) >= 2
        });
        kubernetes.delete(&format!("{PODS_PATH}/{pod}"));
    }
}

/// Without the webhook, these codes mean a failed server, throttling, a missing permission and a missing pod.
#[test]
#[ignore = "tier: full"]
fn refused_eviction_is_listed_then_tried() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2"]);
    let pods = ["broker-500", "broker-429", "broker-403", "broker-404"];
    let webhook = RefusingWebhook::guard(&kubernetes, &pods);
    let quorate = start_with_drain_role(&etcd, &kubernetes);

    let run = propose_manual_run(&quorate, &DRAIN_N1);
    let shown = run["ask"]["evidence"].to_string();
    assert!(shown.contains("the operator will move it"), "{run:#}");
    for pod in pods {
        assert!(shown.contains(&format!("default/{pod} (admission webhook")), "{shown}");
        assert_eq!(webhook.eviction_count(pod), 0);
    }
    approve(&quorate, &run);
    for pod in pods {
        webhook.move_after_retry(&kubernetes, pod);
    }
    await_run(&quorate, &["succeeded"]);
}

#[test]
#[ignore = "tier: full"]
fn moved_pod_of_dead_kubelet_is_stuck() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    let webhook = RefusingWebhook::guard(&kubernetes, &["broker-500"]);
    let quorate = start_with_drain_role(&etcd, &kubernetes);
    kubernetes.set_kubelet_running("n1", false);
    await_node_verdict(&quorate, "n1", "unreachable");

    approve(&quorate, &propose_manual_run(&quorate, &DRAIN_N1));
    webhook.move_after_retry(&kubernetes, "broker-500");
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(step_output(&run, "drain")["stuck"], json!(["default/broker-500"]));
}

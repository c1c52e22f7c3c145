//! Installs, upgrades and uninstalls the chart on a real API server, with the commands of the manual.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use super::{ALL_OPTIONS_FLAG, HelmTestShell, RenderedManifests, documented_code_blocks, pod};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, LabTools, LabWebhookBody, QUORATE_BINARY,
        eventually, eventually_some, free_port, traffic::http,
    },
    steps::write_script,
};

const HELM_UPGRADE_COMMAND: &str =
    "helm upgrade quorate deploy/helm/quorate --namespace quorate --values values.yaml";
const SERVER_POD: &str = "/api/v1/namespaces/quorate/pods/quorate-0";

#[test]
#[ignore = "tier: ci, kubernetes"]
fn upgraded_chart_repairs_a_node() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    let (terminal, port) = (HelmTestShell::new(), free_port());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    fs::write(terminal.path("values.yaml"), &documented_code_blocks("# values.yaml")[0]).unwrap();
    terminal.run(&documented_code_blocks("helm upgrade --install")[0]);
    // The namespace is restricted by now, so a replacement pod has to pass Pod Security admission.
    terminal.run("kubectl --namespace quorate delete pods --all");
    eventually(GENEROUS_TIMEOUT, "the pod is admitted", || !kubernetes.get(SERVER_POD).is_null());

    let first = installed_objects(&terminal);
    pod::mount_volumes(&terminal, &first, port);
    let mut server = pod::start_server_as_pod(&terminal, &first, &kubernetes);
    let client = HelmReleaseClient { terminal: &terminal, url: format!("http://127.0.0.1:{port}") };
    eventually(GENEROUS_TIMEOUT, "the nodes are discovered", || {
        assert!(server.is_running(), "{}", server.log());
        client.get("clusters/prod")["nodes"]["n1"]["verdict"] == "ready"
    });

    terminal.run(&format!("kubectl create -f '{}'", LabTools::path("MONITORING_CRDS").display()));
    // `kubectl wait` fails on a CRD that has no conditions yet.
    eventually(GENEROUS_TIMEOUT, "the CRDs are served", || {
        let list = "kubectl get alertmanagerconfigs,prometheusrules,servicemonitors";
        terminal.try_run(list).status.success()
    });
    terminal.run(&format!("{HELM_UPGRADE_COMMAND} {ALL_OPTIONS_FLAG}"));
    let second = installed_objects(&terminal);
    assert_eq!(first.only_of_kind("Secret"), second.only_of_kind("Secret"), "the tokens changed");
    assert_eq!(
        first.only_of_kind("StatefulSet"),
        second.only_of_kind("StatefulSet"),
        "the pod would restart"
    );
    pod::mount_volumes(&terminal, &second, port);
    assert_eq!(client.post("/-/reload", "oncall-token", &json!({})), 200, "{}", server.log());

    check_agent_exec(&client, &kubernetes);
    check_node_repair(&client, &kubernetes, &second);

    terminal.run(&format!("{HELM_UPGRADE_COMMAND} {ALL_OPTIONS_FLAG} --set image.tag=2"));
    let set = kubernetes.get("/apis/apps/v1/namespaces/quorate/statefulsets/quorate");
    let image = &set["spec"]["template"]["spec"]["containers"][0]["image"];
    assert_eq!(image, "registry.example/quorate:2");
    terminal.run("helm uninstall quorate --namespace quorate");
    let left = terminal.run("kubectl get clusterroles,clusterrolebindings,roles,ds,sts -A -o name");
    assert!(!left.contains("quorate"), "{left}");
    terminal.run("kubectl --namespace quorate get persistentvolumeclaim journal-quorate-0");
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn upgrade_keeps_the_claim_template() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let terminal = HelmTestShell::new();
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    terminal.install_chart("--set persistence.size=5Gi,persistence.storageClass=fast");
    let claim = eventually_some(GENEROUS_TIMEOUT, "the claim is created", || {
        let path = "/api/v1/namespaces/quorate/persistentvolumeclaims/journal-quorate-0";
        Some(kubernetes.get(path)["spec"].take()).filter(Value::is_object)
    });
    assert_eq!(
        [&claim["resources"]["requests"]["storage"], &claim["storageClassName"]],
        ["5Gi", "fast"]
    );

    let template = || {
        let mut set = kubernetes.get("/apis/apps/v1/namespaces/quorate/statefulsets/quorate");
        set["spec"]["volumeClaimTemplates"].take()
    };
    let installed = template();
    for flags in ["--reset-values", "--set persistence.size=20Gi,persistence.storageClass=slow"] {
        terminal.install_chart(flags);
        assert_eq!(template(), installed, "{flags}");
    }
    let notes = fs::read_to_string(terminal.path("notes")).unwrap();
    assert!(notes.contains(r#""storage":"20Gi""#) && notes.contains("To use slow"), "{notes}");
}

fn installed_objects(terminal: &HelmTestShell) -> RenderedManifests {
    terminal.run_for_objects("helm get manifest quorate --namespace quorate")
}

/// The API server authorizes the exec. The simulated kubelet then runs the command on this machine.
fn check_agent_exec(client: &HelmReleaseClient<'_>, kubernetes: &LabKubernetes) {
    let started = client.terminal.path("agent-started");
    let command =
        format!(": >'{}'; PATH=/usr/bin:/bin exec {QUORATE_BINARY} agent", started.display());
    write_script(kubernetes.dir(), "quorate-agent", &command);
    let addresses = json!([{"type": "InternalIP", "address": "127.0.0.1"}]);
    kubernetes.patch("/api/v1/nodes/n1/status", &json!({"status": {"addresses": addresses}}));
    client.terminal.run("kubectl label node n1 agent=yes");
    let pods = "/api/v1/namespaces/quorate-agent/pods";
    let name = eventually_some(GENEROUS_TIMEOUT, "the agent's pod is admitted", || {
        kubernetes.get(pods)["items"][0]["metadata"]["name"].as_str().map(str::to_owned)
    });
    let binding = json!({"metadata": {"name": name}, "target": {"name": "n1"}});
    kubernetes.create_object(&format!("{pods}/{name}/binding"), &binding);
    eventually(GENEROUS_TIMEOUT, "quorate starts the agent", || {
        client.terminal.try_run(&client.cli_command_line("doctor prod"));
        started.exists()
    });
}

/// Checks that an alert leads to a node's drain. The alert uses the URL and token of the chart's receiver, and has no
/// `cluster` label, because kube-prometheus-stack adds none.
fn check_node_repair(
    client: &HelmReleaseClient<'_>,
    kubernetes: &LabKubernetes,
    objects: &RenderedManifests,
) {
    kubernetes.set_network_ready("n3", false);
    let receiver =
        &objects.only_of_kind("AlertmanagerConfig")["spec"]["receivers"][0]["webhookConfigs"][0];
    let credentials = &receiver["httpConfig"]["authorization"]["credentials"];
    assert_eq!(credentials["name"], objects.only_of_kind("Secret")["metadata"]["name"]);
    let url = receiver["url"].as_str().unwrap();
    let path = url.strip_prefix("http://quorate.quorate.svc:9912").unwrap();
    let alert = LabWebhookBody::firing("NodeBroken", "2026-01-02T03:04:05Z").label("node", "n3");
    assert_eq!(client.post(path, "oncall-token", alert.body()), 401);
    assert_eq!(client.post(path, credentials["key"].as_str().unwrap(), alert.body()), 200);

    let run = || client.get("runs")["items"][0].clone();
    eventually(GENEROUS_TIMEOUT, "approval is requested", || run()["state"] == "awaiting_approval");
    client
        .terminal
        .run(&client.cli_command_line(&format!("approve {} --reason broken", run()["id"])));
    eventually(GENEROUS_TIMEOUT, "the drain succeeds", || run()["state"] == "succeeded");
    assert_eq!(kubernetes.get("/api/v1/nodes/n3")["spec"]["unschedulable"], true);
}

struct HelmReleaseClient<'t> {
    terminal: &'t HelmTestShell,
    url: String,
}

impl HelmReleaseClient<'_> {
    fn cli_command_line(&self, args: &str) -> String {
        format!("quorate --server {} --token-file oncall-token {args}", self.url)
    }

    fn request(&self, method: Method, path: &str, key: &str) -> reqwest::RequestBuilder {
        let token = fs::read_to_string(self.terminal.path("etc/quorate/tokens").join(key)).unwrap();
        http::request(method, &format!("{}{path}", self.url)).bearer_auth(token)
    }

    fn get(&self, path: &str) -> Value {
        let request = self.request(Method::GET, &format!("/api/v1/{path}"), "oncall-token");
        serde_json::from_str(&http::send(request).text).unwrap_or_default()
    }

    fn post(&self, path: &str, key: &str, body: &Value) -> u16 {
        http::send(self.request(Method::POST, path, key).json(body)).code
    }
}

//! Each value of the chart has an effect on what a real API server stores, or on the running server.

use std::{collections::BTreeSet, fs};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{HelmTestShell, pod, read_repo_file, render::rendered_config};
use crate::harness::{
    GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, LabTools, eventually, free_port, repo_path,
};

const EFFECTS_FILE: &str = "tests/fixtures/kubernetes/helm-effects.yaml";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EffectTable {
    releases: Vec<Release>,
    /// Tests of their own, each with the values that it covers.
    tested_by: Vec<(String, Vec<String>)>,
}

/// One installation, with all of its values set together.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Release {
    namespace: String,
    /// A script that runs first.
    prepare: String,
    effects: Vec<Effect>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Effect {
    value: String,
    set: Value,
    /// The arguments of `kubectl get`.
    get: String,
    /// A JSON pointer into its output.
    at: String,
    /// What must be there, if that is not `set`. `absent` stands for nothing.
    is: Option<Value>,
}

fn effect_table() -> EffectTable {
    serde_yaml::from_str(&read_repo_file(EFFECTS_FILE)).unwrap()
}

/// Whether `found` has all fields and items of `expected`. Kubernetes adds more.
fn includes(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, one)| includes(&found[key], one)),
        (Value::Array(all), Value::Array(items)) => {
            items.iter().all(|item| all.iter().any(|one| includes(one, item)))
        }
        _ => found == expected,
    }
}

fn value_names(schema: &Value, prefix: &str) -> BTreeSet<String> {
    let Some(properties) = schema["properties"].as_object() else {
        return BTreeSet::from([prefix.trim_end_matches('.').to_owned()]);
    };
    properties.iter().flat_map(|(key, one)| value_names(one, &format!("{prefix}{key}."))).collect()
}

#[test]
fn every_value_has_a_test() {
    let schema = read_repo_file("deploy/helm/quorate/values.schema.json");
    let mut values = value_names(&serde_json::from_str(&schema).unwrap(), "");
    // These are for a parent chart.
    values.retain(|name| !["global", "enabled"].contains(&name.as_str()));
    let files = fs::read_dir(repo_path("tests/lab/operations/helm")).unwrap();
    let code: String =
        files.filter_map(|file| fs::read_to_string(file.unwrap().path()).ok()).collect();
    let table = effect_table();
    let effects = table.releases.into_iter().flat_map(|release| release.effects);
    let mut tested: BTreeSet<_> = effects.map(|effect| effect.value).collect();
    for (test, covered) in table.tested_by {
        assert!(code.contains(&format!("fn {test}()")), "there is no test {test}");
        tested.extend(covered);
    }
    let untested = &values - &tested;
    assert!(untested.is_empty(), "add to {EFFECTS_FILE}: {untested:?}");
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn values_reach_the_cluster() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let terminal = HelmTestShell::new();
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    terminal.run(&format!("kubectl create -f '{}'", LabTools::path("MONITORING_CRDS").display()));
    eventually(GENEROUS_TIMEOUT, "the CRDs are served", || {
        let list = "kubectl get alertmanagerconfigs,prometheusrules,servicemonitors";
        terminal.try_run(list).status.success()
    });
    for Release { namespace, prepare, effects } in effect_table().releases {
        let mut values = json!({});
        for Effect { value, set, .. } in &effects {
            value.split('.').fold(&mut values, |at, key| &mut at[key]).clone_from(set);
        }
        fs::write(terminal.path("values.yaml"), values.to_string()).unwrap();
        terminal.run(&format!(
            "kubectl create namespace {namespace}
             kubectl config set-context --current --namespace {namespace}
             {prepare}
             helm install quorate deploy/helm/quorate --set image.repository=quorate --values values.yaml"
        ));
        for Effect { value, set, get, at, is } in effects {
            let expected = is.unwrap_or(set);
            let what = format!("{value} makes {at} of {get} {expected}");
            eventually(GENEROUS_TIMEOUT, &what, || {
                let text = terminal.run(&format!("kubectl get {get} --ignore-not-found -o json"));
                let object: Value = serde_json::from_str(&text).unwrap_or_default();
                object.pointer(&at).map_or(expected == "absent", |found| includes(found, &expected))
            });
        }
    }
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn server_uses_existing_secret_and_rules() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let (terminal, port) = (HelmTestShell::new(), free_port());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    let playbook = json!({
        "apiVersion": "quorate/v1", "kind": "Playbook",
        "metadata": {"name": "from-a-map", "description": "For a test."},
        "spec": {"destroys": "nothing", "steps": [{"name": "note", "record": {"note": "Loaded."}}]},
    });
    fs::write(terminal.path("own.yaml"), playbook.to_string()).unwrap();
    let mut objects =
        terminal.install_chart("--set 'auth.existingSecret=mine,rulesConfigMaps={more}'");
    assert!(objects.all_of_kind("Secret").is_empty());
    for object in [
        "secret generic mine --from-literal=oncall-token=own --from-literal=webhook-token=other",
        "configmap more --from-file=own.yaml",
    ] {
        let create = format!("kubectl --namespace quorate create {object} -o yaml");
        objects.0.extend(terminal.run_for_objects(&create).0);
    }
    pod::mount_volumes(&terminal, &objects, port);
    let mut server = pod::start_server_as_pod(&terminal, &objects, &kubernetes);
    let plan = format!(
        "echo own >token; quorate plan from-a-map --cluster local --server http://127.0.0.1:{port} --token-file token"
    );
    eventually(GENEROUS_TIMEOUT, "the token and the playbook are known", || {
        assert!(server.is_running(), "{}", server.log());
        String::from_utf8_lossy(&terminal.try_run(&plan).stdout).contains("from-a-map")
    });
}

#[test]
#[ignore = "tier: ci"]
fn postgres_values_pass_quorate_check() {
    let terminal = HelmTestShell::new();
    let check = |flags: &str| {
        let chart = terminal.render_chart(&format!(
            "--set postgres.url=postgres://quorate@db.example/quorate,{flags}"
        ));
        pod::mount_volumes(&terminal, &chart, 9912);
        let store = rendered_config(&chart)["store"]["postgres"].take();
        (store, terminal.try_run("quorate check etc/quorate/config/quorate.yaml").status.success())
    };
    let (store, is_valid) = check("postgres.schema=own,postgres.durability=single");
    assert!(is_valid && store["schema"] == "own" && store["durability"] == "single", "{store}");
    assert!(check("postgres.password_file=/etc/quorate/tokens/oncall-token").1);
    for key in ["password_file", "ca_file"] {
        assert!(
            !check(&format!("postgres.{key}=/etc/quorate/secret/missing")).1,
            "{key} is not read"
        );
    }
}

#[test]
#[ignore = "tier: ci"]
fn own_config_keys_win() {
    let terminal = HelmTestShell::new();
    let flags = "--set monitoring.prometheusRule.enabled=true,ingress.enabled=true,ingress.host=q.example \
                 --set config.external_url=https://own.example,config.webhook.auth=none \
                 --set 'config.rules={/usr/share/quorate/rules},rulesConfigMaps={more}'";
    let chart = terminal.render_chart(flags);
    let config = rendered_config(&chart);
    assert_eq!(config["rules"], json!(["/usr/share/quorate/rules", "/etc/quorate/rules"]));
    assert_eq!(config["webhook"], json!({"auth": "none"}));
    let alerts = chart.only_of_kind("PrometheusRule").to_string();
    assert!(alerts.contains("https://own.example/ui/runbooks#"), "{alerts}");
    let chart =
        terminal.render_chart(&format!("{flags} --set config.runbook_url=https://wiki.example/r"));
    assert!(chart.only_of_kind("PrometheusRule").to_string().contains("https://wiki.example/r#"));
}

/// `null` is how Helm's users remove a default.
#[test]
#[ignore = "tier: ci"]
fn defaults_can_be_removed() {
    let terminal = HelmTestShell::new();
    let removed = "--set config=null,podLabels=null,podSecurityContext=null,securityContext=null \
                   --set monitoring.dashboards.labels=null,monitoring.alertmanagerConfig.extraAlerts=null \
                   --set monitoring.release=stack,monitoring.alertmanagerConfig.enabled=true";
    for preset in ["", "kubeadm"] {
        let chart = terminal.render_chart(&format!("{removed} --set preset={preset}"));
        assert!(chart.pod_spec("StatefulSet")["securityContext"]["fsGroup"].is_null());
        let labels = json!(chart.all_of_kind("ConfigMap")).to_string();
        assert!(!labels.contains("grafana_dashboard"));
    }
}

#[test]
#[ignore = "tier: ci"]
fn stack_is_reached_under_its_route_prefix() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let (kubernetes, terminal) =
        (LabKubernetes::start_with_nodes(&etcd, &[]), HelmTestShell::new());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    terminal.run(&format!("kubectl create -f '{}'", LabTools::path("MONITORING_CRDS").display()));
    for (kind, prefix) in [("Alertmanager", "/alerts/"), ("Prometheus", "/metrics")] {
        let fields = json!({"routePrefix": {"type": "string"}});
        kubernetes.install_crd_with_spec("monitoring.coreos.com/v1", kind, &fields);
        for (release, prefix) in [("stack", prefix), ("unrelated", "/")] {
            let metadata = json!({"name": release, "labels": {"release": release}});
            let object = json!({
                "apiVersion": "monitoring.coreos.com/v1", "kind": kind, "metadata": metadata,
                "spec": {"routePrefix": prefix},
            });
            fs::write(terminal.path("object.json"), object.to_string()).unwrap();
            eventually(GENEROUS_TIMEOUT, "the object is created", || {
                terminal.try_run("kubectl create -f object.json").status.success()
            });
        }
    }
    for (release, prometheus, alertmanager) in
        [("stack", "/metrics", "/alerts"), ("unrelated", "", "")]
    {
        let chart = terminal.install_chart(&format!("--set monitoring.release={release}"));
        let cluster = &rendered_config(&chart)["clusters"][0];
        assert_eq!(
            [&cluster["prometheus"]["url"], &cluster["alertmanager"]["url"]],
            [
                &json!(format!("http://prometheus-operated.default.svc:9090{prometheus}")),
                &json!(format!("http://alertmanager-operated.default.svc:9093{alertmanager}")),
            ]
        );
    }
}

//! Compares the rendered chart with the kustomize base, the shipped rules and the manual.

use std::{collections::BTreeSet, fs};

use serde_json::{Value, json};

use super::{
    ALL_OPTIONS_FLAG, HELM_TEMPLATE_COMMAND, HelmTestShell, RenderedManifests,
    documented_code_blocks, pod, read_repo_file,
};
use crate::harness::repo_path;

const MANAGEMENT_CLUSTER_FLAGS: &str =
    "--set cluster.enabled=false --set 'config.clusters={clusters.yaml}'";

pub(super) fn rendered_config(objects: &RenderedManifests) -> Value {
    let text = &objects.named("ConfigMap", "quorate")["data"]["quorate.yaml"];
    serde_yaml::from_str(text.as_str().unwrap()).unwrap()
}

fn without_keys(object: &Value, keys: &[&str]) -> Value {
    let mut object = object.clone();
    object.as_object_mut().unwrap().retain(|key, _| !keys.contains(&key.as_str()));
    object
}

/// A pod's spec without its image, its mounts and the given keys.
fn comparable_pod_spec(pod: &Value, keys: &[&str]) -> Value {
    let mut pod = without_keys(pod, keys);
    for container in pod["containers"].as_array_mut().unwrap() {
        *container = without_keys(container, &["image", "imagePullPolicy", "volumeMounts"]);
    }
    pod
}

#[test]
#[ignore = "tier: ci"]
fn chart_lints_and_packages_identically() {
    let terminal = HelmTestShell::new();
    for flags in ["", ALL_OPTIONS_FLAG] {
        terminal.run(&format!("helm lint --strict deploy/helm/quorate {flags}"));
    }
    terminal.run("helm package deploy/helm/quorate");
    let version = env!("CARGO_PKG_VERSION");
    let chart = terminal.run_for_objects("helm show chart deploy/helm/quorate");
    assert_eq!([&chart.0[0]["version"], &chart.0[0]["appVersion"]], [version; 2], "Chart.yaml");
    let from_folder =
        format!("{HELM_TEMPLATE_COMMAND} {ALL_OPTIONS_FLAG} --set auth.existingSecret=mine");
    let from_archive = from_folder.replace("deploy/helm/quorate", "./quorate-*.tgz");
    assert_eq!(terminal.run(&from_folder), terminal.run(&from_archive));
}

#[test]
#[ignore = "tier: ci"]
fn default_only_observes_its_own_cluster() {
    let chart = HelmTestShell::new().render_chart("");
    let cluster = json!({"name": "local", "mode": "observe", "kubernetes": {"in_cluster": true}});
    assert_eq!(rendered_config(&chart)["clusters"], json!([cluster]));
    assert!(chart.all_of_kind("DaemonSet").is_empty() && chart.all_of_kind("Ingress").is_empty());
    let ports =
        chart.only_of_kind("NetworkPolicy")["spec"]["egress"][1]["ports"].as_array().unwrap();
    assert!(ports.contains(&json!({"port": 443})), "the API server would be unreachable");
}

#[test]
#[ignore = "tier: ci"]
fn hardening_equals_kustomize() {
    let terminal = HelmTestShell::new();
    let chart = terminal.render_chart(&format!(
        "{MANAGEMENT_CLUSTER_FLAGS} --set 'secrets={{mine}},agent.enabled=true,monitoring.serviceMonitor.enabled=true'"
    ));
    let base = terminal.run_for_objects("kubectl kustomize deploy/kubernetes");
    let pod = chart.pod_spec("StatefulSet");
    assert_eq!(
        comparable_pod_spec(pod, &["volumes", "automountServiceAccountToken"]),
        comparable_pod_spec(base.pod_spec("StatefulSet"), &["volumes"])
    );
    assert_eq!(pod["automountServiceAccountToken"], false);
    assert!(chart.all_of_kind("ClusterRole").is_empty());
    for mount in pod["containers"][0]["volumeMounts"].as_array().unwrap() {
        assert!(mount["readOnly"] == true || mount["name"] == "journal", "{mount}");
    }
    for kind in ["StatefulSet", "NetworkPolicy", "Service", "ServiceMonitor"] {
        let [ours, theirs] = [&chart, &base].map(|objects| {
            without_keys(
                &objects.only_of_kind(kind)["spec"],
                &["selector", "podSelector", "template"],
            )
        });
        assert_eq!(ours, theirs, "{kind}");
    }
    let agent = terminal.run_for_objects("kubectl kustomize deploy/kubernetes/agent");
    assert_eq!(
        comparable_pod_spec(chart.pod_spec("DaemonSet"), &[]),
        comparable_pod_spec(agent.pod_spec("DaemonSet"), &[])
    );
    assert_eq!(
        chart.only_of_kind("ResourceQuota")["spec"],
        agent.only_of_kind("ResourceQuota")["spec"]
    );
    assert_eq!(chart.only_of_kind("Namespace"), agent.only_of_kind("Namespace"));
}

/// Every rule that a binding grants, with its subjects and namespace.
fn rbac_grants(objects: &RenderedManifests) -> BTreeSet<String> {
    let mut grants = BTreeSet::new();
    for binding in
        [objects.all_of_kind("RoleBinding"), objects.all_of_kind("ClusterRoleBinding")].concat()
    {
        let (reference, namespace) = (&binding["roleRef"], &binding["metadata"]["namespace"]);
        let role =
            objects.all_of_kind(reference["kind"].as_str().unwrap()).into_iter().find(|role| {
                role["metadata"]["name"] == reference["name"]
                    && role["metadata"]["namespace"] == *namespace
            });
        for rule in role.unwrap()["rules"].as_array().unwrap() {
            let mut grant = json!([binding["subjects"], namespace, rule]);
            grant.sort_all_objects();
            grants.insert(grant.to_string());
        }
    }
    grants
}

#[test]
#[ignore = "tier: ci"]
fn rbac_equals_kustomize() {
    let terminal = HelmTestShell::new();
    let mut expected = BTreeSet::new();
    let mut flags = Vec::new();
    for (folder, flag) in [
        ("patient", "--set cluster.mode=propose"),
        ("agent", "--set agent.enabled=true"),
        (
            "statefulset",
            r#"--set-json 'rbac.etcdStatefulSets=[{"namespace":"etcd","name":"etcd"}]'"#,
        ),
    ] {
        let base =
            terminal.run_for_objects(&format!("kubectl kustomize deploy/kubernetes/{folder}"));
        expected.extend(rbac_grants(&base));
        flags.push(flag);
        assert_eq!(rbac_grants(&terminal.render_chart(&flags.join(" "))), expected, "{folder}");
    }
    flags.push(r#"--set-json 'rbac.extraRules=[{"resources":["jobs"],"verbs":["get"]}]'"#);
    let added = &rbac_grants(&terminal.render_chart(&flags.join(" "))) - &expected;
    assert!(added.len() == 1 && added.first().unwrap().contains("jobs"), "{added:?}");
    flags.push("--set rbac.create=false");
    assert_eq!(rbac_grants(&terminal.render_chart(&flags.join(" "))), BTreeSet::new());
}

#[test]
#[ignore = "tier: ci"]
fn roles_and_policies_follow_custom_names() {
    let flags = format!("{ALL_OPTIONS_FLAG} --namespace ops --set serviceAccount.name=robot");
    let chart = HelmTestShell::new().render_chart(&flags);
    for grant in rbac_grants(&chart) {
        assert!(grant.contains(r#""name":"robot","namespace":"ops""#), "{grant}");
        assert!(!grant.contains(r#""etcd""#), "{grant}");
    }
    let policy = chart.named("ValidatingAdmissionPolicy", "quorate-ops.default.store").to_string();
    assert!(policy.contains("'system:serviceaccount:ops:robot'"), "{policy}");
    let bindings = json!(chart.all_of_kind("ValidatingAdmissionPolicyBinding")).to_string();
    assert!(bindings.contains(r#""store""#) && !bindings.contains("etcd"), "{bindings}");
}

#[test]
#[ignore = "tier: ci"]
fn rules_and_dashboards_have_one_source() {
    let terminal = HelmTestShell::new();
    assert_eq!(terminal.run("find deploy/helm/quorate -type l"), "", "Flux drops symbolic links");
    let chart = terminal.render_chart(&format!("{ALL_OPTIONS_FLAG} --set ingress.enabled=false"));
    let files = terminal
        .run_for_objects(&format!("sed -s 1i--- '{}'/*.yaml", repo_path("rules/alerts").display()));
    let groups: Vec<_> =
        files.0.iter().flat_map(|file| file["groups"].as_array().unwrap()).collect();
    assert_eq!(chart.only_of_kind("PrometheusRule")["spec"]["groups"], json!(groups));
    for entry in fs::read_dir(repo_path("dashboards")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = file.strip_suffix(".json") else { continue };
        let data = &chart.named("ConfigMap", &format!("quorate-dashboard-{name}"))["data"];
        assert_eq!(data[format!("quorate-{file}")], read_repo_file(&format!("dashboards/{file}")));
    }

    let matcher =
        &chart.only_of_kind("AlertmanagerConfig")["spec"]["route"]["matchers"][0]["value"];
    let shipped = matcher.as_str().unwrap().strip_suffix("|QuorateHeartbeat|NodeBroken").unwrap();
    assert!(read_repo_file("deploy/examples/alertmanager.yml").contains(&format!("\"{shipped}\"")));
    let linked = terminal.render_chart(ALL_OPTIONS_FLAG).only_of_kind("PrometheusRule").to_string();
    assert!(
        linked.contains("https://quorate.example.net/ui/runbooks#") && !linked.contains("file:")
    );
}

#[test]
#[ignore = "tier: ci"]
fn documented_values_pass_quorate_check() {
    let kubeconfig = json!({
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "c",
    });
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    for values in documented_code_blocks("# values.yaml") {
        let terminal = HelmTestShell::new();
        fs::write(terminal.path("values.yaml"), values).unwrap();
        fs::write(terminal.path("prod-kubeconfig"), kubeconfig.to_string()).unwrap();
        fs::write(terminal.path("pd.key"), "0123456789abcdef0123456789abcdef").unwrap();
        fs::write(terminal.path("bmc.pass"), "secret").unwrap();
        fs::write(terminal.path("bmc-ca.crt"), &authority).unwrap();
        let mut chart = terminal.render_chart("--values values.yaml");
        for create in documented_code_blocks("kubectl --namespace quorate create secret") {
            let print = format!("{} --dry-run=client -o yaml", create.trim());
            chart.0.extend(terminal.run_for_objects(&print).0);
        }
        pod::mount_volumes(&terminal, &chart, 9912);
        // Check with the pod's own address, which requires authentication.
        terminal.run(
            "sed 's/127.0.0.1:9912/[::]:9912/' etc/quorate/config/quorate.yaml >quorate.yaml
             quorate check --strict quorate.yaml",
        );
    }
}

/// The volume claim template must state `apiVersion`, `kind` and `volumeMode`. The API server adds them otherwise, and
/// Argo CD's server-side apply then never gets in sync.
#[test]
#[ignore = "tier: ci"]
fn claim_template_is_complete() {
    let terminal = HelmTestShell::new();
    for objects in
        [terminal.render_chart(""), terminal.run_for_objects("kubectl kustomize deploy/kubernetes")]
    {
        let claim = &objects.only_of_kind("StatefulSet")["spec"]["volumeClaimTemplates"][0];
        assert_eq!(
            [&claim["apiVersion"], &claim["kind"], &claim["spec"]["volumeMode"]],
            ["v1", "PersistentVolumeClaim", "Filesystem"]
        );
    }
}

#[test]
#[ignore = "tier: ci"]
fn own_settings_replace_the_defaults() {
    let terminal = HelmTestShell::new();
    let rule = "# {{ .Release.Name }}\n---\na: '${b}'\n";
    let values = json!({
        "image": {"tag": 20_270_101},
        "rules": {"text.yml": rule},
        "cluster": {"kubernetes": {"nodes": {
            "transport": "ssh",
            "power": {"nodes": {"n7": {"url": "https://10.0.9.7"}}},
        }}},
        "config": {
            "tls": {"cert_file": "tls.crt", "key_file": "tls.key"},
            "api": {"tokens": [{"name": "ci", "role": "viewer", "file": "ci"}]},
        },
    });
    fs::write(terminal.path("values.yaml"), values.to_string()).unwrap();
    let chart = terminal.render_chart(&format!("{ALL_OPTIONS_FLAG} --values values.yaml"));
    assert_eq!(rendered_config(&chart)["api"], values["config"]["api"]);
    assert_eq!(rendered_config(&chart)["clusters"][0]["kubernetes"]["nodes"]["transport"], "ssh");
    assert_eq!(chart.named("ConfigMap", "quorate-rules")["data"]["text.yaml"], rule);
    let container = &chart.pod_spec("StatefulSet")["containers"][0];
    assert_eq!(container["image"], "quorate:20270101");
    assert_eq!(container["livenessProbe"]["httpGet"]["scheme"], "HTTPS");
    assert_eq!(chart.only_of_kind("ServiceMonitor")["spec"]["endpoints"][0]["scheme"], "https");
    assert!(
        chart
            .only_of_kind("AlertmanagerConfig")
            .to_string()
            .contains("https://quorate.quorate.svc")
    );
}

#[test]
#[ignore = "tier: ci"]
fn bad_values_are_refused_by_name() {
    let terminal = HelmTestShell::new();
    for (setting, expected) in [
        ("image.repository=", "Set image.repository"),
        ("replicas=2", "replicas"),
        ("agent.enable=true", "enable"),
        ("cluster.mode=automatic", "propose"),
        ("cluster.polcy=x", "polcy"),
        ("cluster.etcd.backups.s3.buckt=x", "buckt"),
        ("cluster.triggers={probe}", "probes"),
        ("config.notify.pagerduty.routing_key=x", "routing_key"),
        ("config.clusters[0].kubernetes.kube_config=x", "kube_config"),
        ("cluster.enabled=false", "No cluster is configured"),
        ("config.listen=:80", "Remove config.listen"),
        ("ingress.enabled=true", "Set ingress.host"),
        ("agent.enabled=true,agent.namespace=quorate", "Set agent.namespace"),
        ("rules.a/b=text", "a/b"),
        (r"rules.a=text,rules.a\.yml=text", "both be named a.yaml"),
        ("monitoring.alertmanagerConfig.enabled=true,config.webhook.auth=mtls", "webhook.auth"),
    ] {
        let output = terminal.try_run(&format!("{HELM_TEMPLATE_COMMAND} --set '{setting}'"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{setting}: {error}");
    }
}

#[test]
#[ignore = "tier: ci"]
fn replicas_are_spread_and_connected() {
    let terminal = HelmTestShell::new();
    let chart = terminal
        .render_chart("--set replicas=3,postgres.url=postgres://quorate@db.example:6432/quorate");
    let (set, pod) = (&chart.only_of_kind("StatefulSet")["spec"], chart.pod_spec("StatefulSet"));
    assert!(set["replicas"] == 3 && set["volumeClaimTemplates"].is_null());
    assert_eq!(chart.only_of_kind("PodDisruptionBudget")["spec"]["selector"], set["selector"]);
    assert_eq!(pod["topologySpreadConstraints"][0]["labelSelector"], set["selector"]);
    assert_eq!(pod["containers"][0]["env"][0]["name"], "QUORATE_ADVERTISE");
    let policy = &chart.only_of_kind("NetworkPolicy")["spec"];
    assert_eq!(policy["ingress"][1]["from"][0]["podSelector"], set["selector"]);
    assert!(policy["egress"].to_string().contains(r#"{"port":6432}"#));
    pod::mount_volumes(&terminal, &chart, 9912);
    terminal.run("quorate check --strict etc/quorate/config/quorate.yaml");
}

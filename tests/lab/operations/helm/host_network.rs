//! The port that a preset opens on its node, as clients on another host find it.

use std::fs;

use serde_json::json;

use super::{HelmTestShell, RenderedManifests, render::rendered_config};
use crate::harness::{Daemon, GENEROUS_TIMEOUT, HostNamespaces, QUORATE_BINARY, eventually};

const PRESET_FLAGS: &str =
    "--set preset=kubeadm,ingress.enabled=true,ingress.host=quorate.example.net";

/// Starts the server on host 1 with the chart's settings for the listener, and without its cluster.
fn start_server(
    terminal: &HelmTestShell,
    hosts: &HostNamespaces,
    chart: &RenderedManifests,
) -> Daemon {
    let mut config = rendered_config(chart);
    config["clusters"] = json!([]);
    let config = config.to_string().replace("/etc/quorate/tokens/", "").replace("/var/lib/", "");
    fs::write(terminal.path("quorate.yaml"), config).unwrap();
    terminal.run("umask 077; printf operator >oncall-token; printf sender >webhook-token");
    let mut argv: Vec<_> = hosts.exec_prefix(1).split(' ').map(String::from).collect();
    argv.extend([QUORATE_BINARY, "serve"].map(String::from));
    let mut server = Daemon::new(argv, terminal.dir.path(), &terminal.path("log"));
    let env = chart.pod_spec("StatefulSet")["containers"][0]["env"].as_array().unwrap();
    for one in env.iter().filter(|one| one["valueFrom"]["fieldRef"]["fieldPath"] == "status.hostIP")
    {
        server.set_env(one["name"].as_str().unwrap(), &hosts.address(1).to_string());
    }
    server.start();
    eventually(GENEROUS_TIMEOUT, "the server is ready", || {
        assert!(server.is_running(), "{}", server.log());
        terminal.try_run(&format!("curl --fail {}:9912/-/ready", hosts.address(1))).status.success()
    });
    server
}

fn check_cli_withholds_token(terminal: &HelmTestShell, node: &str) {
    let cli = "quorate clusters --token-file oncall-token";
    terminal.run(&format!("{cli} --server https://{node} --ca-file quorate/tls/ca.crt"));
    let contexts =
        json!({"contexts": {"c": {"server": format!("http://{node}"), "allow_plain_http": true}}});
    terminal.run(&format!(
        "mkdir -p .config/quorate; echo '{contexts}' >.config/quorate/contexts.yaml"
    ));
    for (flags, expected) in [
        (format!("--server http://{node}"), "The token was not sent"),
        (format!("--server http://{node} --allow-plain-http"), "accepts no token here"),
        ("--context c".to_owned(), "accepts no token here"),
    ] {
        let error = String::from_utf8(terminal.try_run(&format!("{cli} {flags}")).stderr).unwrap();
        assert!(error.contains(expected), "{flags}: {error}");
    }
}

#[test]
#[ignore = "tier: ci"]
fn tokens_need_tls_or_loopback() {
    HostNamespaces::run_test(
        1,
        "operations::helm::host_network::tokens_need_tls_or_loopback",
        |hosts| {
            let terminal = HelmTestShell::new();
            let chart = terminal.render_chart(PRESET_FLAGS);
            let _server = start_server(&terminal, hosts, &chart);
            let (node, on_node) = (format!("{}:9912", hosts.address(1)), hosts.exec_prefix(1));
            let curl = "curl --silent --cacert quorate/tls/ca.crt --output page --write-out '%{http_code}'";
            let operator = "--header 'Authorization: Bearer operator'";
            let alerts = "--header 'Authorization: Bearer sender' --json '[]'";
            let login = |origin: &str| {
                format!("--header 'Origin: {origin}' --data token=operator {origin}/ui/login")
            };
            let ingress =
                "--header 'Host: quorate.example.net' --header 'X-Forwarded-Proto: https'";
            let service = format!("--resolve quorate.quorate.svc:9912:{}", hosts.address(1));
            for (request, code) in [
                (format!("{curl} {operator} http://{node}/api/v1/me"), "403"),
                (format!("{curl} {operator} --request POST http://{node}/-/reload"), "403"),
                (format!("{curl} {}", login(&format!("http://{node}"))), "403"),
                (format!("{curl} {operator} https://{node}/api/v1/me"), "200"),
                (
                    format!(
                        "{curl} {operator} {service} https://quorate.quorate.svc:9912/api/v1/me"
                    ),
                    "200",
                ),
                (format!("{curl} {}", login(&format!("https://{node}"))), "200"),
                // A sidecar or a port forward.
                (format!("{on_node} {curl} {operator} http://127.0.0.1:9912/api/v1/me"), "200"),
                (format!("{on_node} {curl} {}", login("http://127.0.0.1:9912")), "200"),
                (format!("{curl} http://{node}/metrics"), "200"),
                (format!("{curl} {alerts} http://{node}/api/v2/alerts"), "200"),
                (format!("{curl} {operator} {ingress} http://{node}/api/v1/me"), "200"),
                (
                    format!(
                        "{curl} {ingress} --header 'Origin: https://quorate.example.net' --data token=operator http://{node}/ui/login"
                    ),
                    "200",
                ),
            ] {
                assert_eq!(terminal.run(&request), code, "{request}");
            }
            let page = |url: String| terminal.run(&format!("{curl} --location {url} && cat page"));
            let plain = page(format!("http://{node}/ui"));
            assert!(
                !plain.contains("<form") && plain.contains(&format!("https://{node}")),
                "{plain}"
            );
            assert!(page(format!("https://{node}/ui")).contains("<form"));

            check_cli_withholds_token(&terminal, &node);

            let test = &chart.only_of_kind("Pod")["spec"];
            assert_eq!(test["hostNetwork"], true);
            let args = test["containers"][0]["args"].as_array().unwrap().iter();
            let args: Vec<_> =
                args.map(|arg| arg.as_str().unwrap().replace("/etc/quorate/tokens/", "")).collect();
            let report = terminal.try_run(&format!("{on_node} quorate {}", args.join(" ")));
            assert!(
                matches!(report.status.code(), Some(0 | 1)),
                "`helm test` is not admitted: {report:?}"
            );
        },
    );
}

#[test]
#[ignore = "tier: ci"]
fn existing_clients_keep_their_scheme() {
    let terminal = HelmTestShell::new();
    let flags = format!(
        "{PRESET_FLAGS},monitoring.release=stack,monitoring.alertmanagerConfig.enabled=true,auth.existingSecret=mine"
    );
    let chart = terminal.render_chart(&flags);
    assert_eq!(chart.0, terminal.render_chart(&flags).0, "Argo CD would never be in sync");
    assert!(chart.only_of_kind("ServiceMonitor")["spec"]["endpoints"][0]["scheme"].is_null());
    let receiver = chart.only_of_kind("AlertmanagerConfig").to_string();
    assert!(receiver.contains("http://quorate.quorate.svc:9912"), "{receiver}");
    let annotations = &chart.only_of_kind("Ingress")["metadata"]["annotations"];
    assert_eq!(annotations["nginx.ingress.kubernetes.io/backend-protocol"], "HTTPS");

    let own =
        terminal.render_chart(&format!("{flags},config.tls.cert_file=a,config.tls.key_file=b"));
    assert_eq!(rendered_config(&own)["tls"], json!({"cert_file": "a", "key_file": "b"}));
}

/// The root file system is read-only.
#[test]
#[ignore = "tier: ci"]
fn replicas_can_write_backups_and_certificates() {
    let chart = HelmTestShell::new()
        .render_chart("--set preset=kubeadm,replicas=2,postgres.url=postgres://quorate@db/quorate");
    let pod = chart.pod_spec("StatefulSet");
    let mount = json!({"name": "journal", "mountPath": "/var/lib/quorate"});
    assert!(pod["containers"][0]["volumeMounts"].as_array().unwrap().contains(&mount), "{pod}");
    assert!(pod["volumes"].to_string().contains("/var/lib/quorate-quorate/quorate"), "{pod}");
}

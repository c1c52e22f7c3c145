//! Tests the valid values of each configuration key, and the diagnostics for invalid ones.

use std::{fs, path::PathBuf, time::Duration};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::{Loaded, load};
use crate::config::{Config, WebhookAuth};
use quorate_domain::{
    inventory::{ExtraArgsMethod, HostService, Kubernetes, LossBudget, Mode, Service, SystemdUnit},
    rules::response::Role,
};

const VALID_CONFIG: &str = r#"listen: 127.0.0.1:0
store: {embedded: {path: ./data}}
clusters:
  - name: demo
    match: '{cluster="demo"}'
    etcd:
      layout: hosts
      members:
        - {name: m1, client: http://127.0.0.1:12379, peer: http://127.0.0.1:12380, metrics: http://127.0.0.1:12381, host: h1}
        - {name: m2, client: http://127.0.0.1:22379, peer: http://127.0.0.1:22380, host: h2, wal_dir: "/wal/${member}"}
      service:
        command:
         {start: [/opt/start, "${member}"],
          stop: [/opt/stop, "${member}"], mask: [/opt/mask], unmask: [/opt/unmask],
          status: [/opt/status, "${member}"]}
      data_dir: /opt/${member}/data
      args: command
      backups: {dir: /opt/backups, min_free: 3x}
      allow: []
    hosts:
      h1: {transport: local}
      h2: {transport: local, zone: b}
    prometheus: {url: http://127.0.0.1:9090/}
    mode: auto
    loss_budget: {window: 30s}
"#;

#[track_caller]
fn assert_diagnostics(text: &str, expected: &[(&str, usize, usize)]) -> Option<Config> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("token"), "x").unwrap();
    let Loaded { config, found, .. } = load("quorate.yaml", text, folder.path());
    let places: Vec<_> = found.iter().map(|found| (found.id, found.line, found.column)).collect();
    assert_eq!(places, expected, "{text}\n{found:#?}");
    config
}

/// Checks `VALID_CONFIG` with the first `from` replaced by `to`.
#[track_caller]
fn check_with_replacement(from: &str, to: &str, expected: &[(&str, usize, usize)]) {
    assert!(VALID_CONFIG.contains(from), "{from}");
    assert_diagnostics(&VALID_CONFIG.replacen(from, to, 1), expected);
}

/// Checks `VALID_CONFIG` with one line prepended.
#[track_caller]
fn check_with_first_line(line: &str, expected: &[(&str, usize, usize)]) {
    assert_diagnostics(&format!("{line}\n{VALID_CONFIG}"), expected);
}

#[test]
fn valid_configuration_loads_with_defaults() {
    let config = assert_diagnostics(VALID_CONFIG, &[]).unwrap();
    assert_eq!(config.listen.port(), 0);
    assert_eq!(config.poll.every, Duration::from_secs(10));
    let cluster = &config.clusters[0];
    let half_a_minute = Some(LossBudget::Window(Duration::from_secs(30)));
    assert_eq!((cluster.mode, cluster.loss_budget), (Mode::Auto, half_a_minute));
    assert_eq!(cluster.probe_timeout, Duration::from_secs(8));
    assert_eq!(cluster.prometheus.as_ref().unwrap().url, "http://127.0.0.1:9090");
    let [m1, m2] = &cluster.etcd.members[..] else { panic!() };
    assert_eq!(m1.data_dir, PathBuf::from("/opt/m1/data"));
    let Service::Command(commands) = &m2.service else { panic!() };
    assert_eq!(commands.start, ["/opt/start", "m2"]);
    assert_eq!((&m1.wal_dir, &m2.wal_dir), (&None, &Some(PathBuf::from("/wal/m2"))));
    assert_eq!(cluster.etcd.tools.etcd, PathBuf::from("/usr/bin/etcd"));
    assert!((cluster.etcd.backups.min_free_factor - 3.0).abs() < f64::EPSILON);
}

#[test]
fn defaults_require_explicit_empty_map() {
    // A partly written file can be empty, and must not remove the tokens and clusters.
    assert!(assert_diagnostics("# nothing\n", &[("Q103", 1, 1)]).is_none());
    let config = assert_diagnostics("{}\n", &[]).unwrap();
    assert_eq!(config.listen.to_string(), "127.0.0.1:9912");
    assert!(config.clusters.is_empty() && config.webhook.auth == WebhookAuth::None);
    assert_eq!((config.webhook.max_body, config.webhook.bodies_max), (10 << 20, 64 << 20));
    let large = assert_diagnostics("webhook: {max_body: 100MiB}\n", &[]).unwrap().webhook;
    assert_eq!(large.bodies_max, large.max_body);
}

#[test]
fn unknown_and_unsupported_keys_are_reported() {
    check_with_first_line("lisen: x", &[("Q101", 1, 1)]);
    check_with_first_line(
        "notify: {alertmanager: true, webhook: {url_file: token}, pagerduty: {routing_key_file: token}}",
        &[],
    );
    check_with_first_line("notify: {webhook: {url_file: tokn}}", &[("Q404", 1, 30)]);
    check_with_first_line("rules: [token, rulez]", &[("Q404", 1, 16)]);
    check_with_replacement(
        "    mode: auto",
        "    kubernetes: {}\n    maintenance: []",
        &[("Q102", 24, 17)],
    );
    check_with_replacement("    mode: auto", "    agent: copied", &[("Q104", 24, 12)]);
    check_with_replacement("layout: hosts", "layout: static_pods", &[("Q108", 7, 15)]);
    check_with_replacement("layout: hosts", "layout: static_pods", &[("Q108", 7, 15)]);
    check_with_replacement("layout: hosts", "layout: host", &[("Q104", 7, 15)]);
    check_with_replacement("args: command", "args: drop_in", &[("Q108", 17, 13)]);
    check_with_replacement(
        "{transport: local}",
        "{transport: local, agent: push}",
        &[("Q108", 21, 30)],
    );
    check_with_replacement(
        "{embedded: {path: ./data}}",
        "{etcd: {endpoints: []}}",
        &[("Q108", 2, 9)],
    );
    assert_diagnostics("a: 1\n---\nb: 2\n", &[("Q101", 1, 1), ("Q103", 3, 1)]);
}

#[test]
fn values_have_their_types_and_bounds() {
    check_with_first_line("shutdown_grace: 1h", &[("Q107", 1, 17)]);
    check_with_first_line(
        "watch: {every: 500ms, concurrent: 0}",
        &[("Q107", 1, 16), ("Q107", 1, 35)],
    );
    check_with_first_line("runs: {concurrent: many}", &[("Q103", 1, 20)]);
    check_with_first_line("retention: {finished: 5}", &[("Q103", 1, 23)]);
    check_with_first_line("webhook: {max_body: 10MB}", &[("Q106", 1, 21)]);
    check_with_first_line("webhook: {max_body: 10GiB}", &[("Q107", 1, 21)]);
    check_with_first_line("webhook: {bodies_max: 8GiB}", &[("Q107", 1, 23)]);
    check_with_first_line("webhook: {max_body: 2MiB, bodies_max: 1MiB}", &[("Q107", 1, 39)]);
    check_with_first_line("webhook: {max_body: 2MiB, bodies_max: 2MiB}", &[]);
    check_with_replacement("127.0.0.1:0", "localhost", &[("Q403", 1, 9)]);
    check_with_replacement("http://127.0.0.1:12379", "127.0.0.1:12379", &[("Q403", 9, 30)]);
    check_with_replacement("http://127.0.0.1:12379", "http://127.0.0.1", &[("Q403", 9, 30)]);
    check_with_replacement("http://127.0.0.1:9090/", "http://u:p@127.0.0.1", &[("Q403", 23, 23)]);
    check_with_replacement("allow: []", "scratch_ports: 23790-23799", &[("Q101", 19, 7)]);
    check_with_replacement("min_free: 3x", "min_free: 3", &[("Q103", 18, 46)]);
    check_with_replacement("min_free: 3x", "min_free: 3x, keep: 3", &[]);
    check_with_replacement("{window: 30s}", "{revisions: 200}", &[("Q415", 25, 18)]);
    check_with_replacement("{window: 30s}", "{window: 30s, revisions: 200}", &[("Q102", 25, 18)]);
    check_with_replacement("{window: 30s}", "{window: 30x}", &[("Q106", 25, 27)]);
    check_with_replacement("/opt/${member}/data", "data/${member}", &[("Q408", 16, 17)]);
    check_with_replacement("[/opt/start, ", "[start, ", &[("Q408", 13, 18)]);
    check_with_replacement("\"${member}\"", "\"${name}\"", &[("Q408", 13, 31)]);
    check_with_replacement("name: demo", "name: Demo", &[("Q105", 4, 11)]);
    check_with_replacement("name: m1", "name: ../m1", &[("Q105", 9, 18)]);
    check_with_replacement("cluster=\"demo\"", "cluster=demo", &[("Q110", 5, 22)]);
}

#[test]
fn related_keys_are_cross_checked() {
    check_with_replacement("host: h2", "host: h3", &[("Q401", 10, 90)]);
    check_with_replacement("name: m2", "name: m1", &[("Q402", 10, 11), ("Q402", 10, 18)]);
    check_with_replacement("127.0.0.1:22380", "127.0.0.1:12380", &[("Q402", 10, 60)]);
    check_with_replacement("path: ./data", "path: /opt/m2/data/quorate", &[("Q406", 10, 11)]);
    check_with_replacement(
        "    prometheus: {url: http://127.0.0.1:9090/}\n",
        "",
        &[("Q407", 4, 11)],
    );
    check_with_replacement(
        "          status: [/opt/status, \"${member}\"]}",
        "          }",
        &[("Q102", 13, 10)],
    );
    check_with_replacement(", unmask: [/opt/unmask]", "", &[("Q102", 13, 10)]);
    let second = VALID_CONFIG.split_once("clusters:\n").unwrap().1;
    assert_diagnostics(&format!("{VALID_CONFIG}{second}"), &[("Q402", 26, 11)]);
    check_with_replacement("    match: '{cluster=\"demo\"}'\n", "", &[]);
}

/// There is one warning for all members, and the configuration still loads.
#[test]
fn service_without_mask_warns() {
    let text = VALID_CONFIG.replace(", mask: [/opt/mask], unmask: [/opt/unmask]", "");
    assert!(assert_diagnostics(&text, &[("Q409", 13, 10)]).is_some());
    let Loaded { found, .. } = load("quorate.yaml", &text, "/nowhere".as_ref());
    let said = format!("{} {:?}", found[0].message, found[0].help);
    assert!(said.contains("`mask`") && said.contains("`unmask`"), "{said}");
    check_with_replacement(
        "mask: [/opt/mask], unmask: [/opt/unmask]",
        "mask: [mask], unmask: [unmask]",
        &[("Q408", 14, 49), ("Q408", 14, 65)],
    );
    let asked = |command: &str| format!("unmask: [/opt/unmask], is_masked: [{command}]");
    check_with_replacement("unmask: [/opt/unmask]", &asked("/opt/is_masked"), &[]);
    check_with_replacement("unmask: [/opt/unmask]", &asked("is_masked"), &[("Q408", 14, 96)]);
}

/// `VALID_CONFIG` with its `service` and `args` replaced, for testing systemd units.
fn config_with_systemd_unit(service: &str, args: &str) -> String {
    let (before, rest) = VALID_CONFIG.split_once("      service:\n").unwrap();
    let (_, rest) = rest.split_once("      data_dir").unwrap();
    let text = format!("{before}      service: {service}\n      data_dir{rest}");
    text.replace("      args: command\n", args)
}

#[test]
fn systemd_units_and_args_are_validated() {
    let each = r#"{systemd: "etcd@${member}.service"}"#;
    let config = assert_diagnostics(&config_with_systemd_unit(each, ""), &[]).unwrap();
    let [m1, _] = &config.clusters[0].etcd.members[..] else { panic!() };
    let unit = |args| SystemdUnit { name: "etcd@m1.service".into(), args };
    assert_eq!(m1.service, Service::Systemd(unit(ExtraArgsMethod::DropIn)));
    let file = "      args: {config_file: \"/etc/${member}.yaml\"}\n";
    let config = assert_diagnostics(&config_with_systemd_unit(each, file), &[]).unwrap();
    let m1 = &config.clusters[0].etcd.members[0];
    assert_eq!(
        m1.service,
        Service::Systemd(unit(ExtraArgsMethod::ConfigFile("/etc/m1.yaml".into())))
    );
    assert_diagnostics(
        &config_with_systemd_unit(each, "      args: {env_file: /etc/default/etcd}\n"),
        &[],
    );
    for wrong in ["etcd", "etcd@.service", "a b.service", "-a.service", ".service", "a/b.service"] {
        assert_diagnostics(
            &config_with_systemd_unit(&format!("{{systemd: {wrong}}}"), ""),
            &[("Q105", 11, 26)],
        );
    }
    let both = r#"{systemd: "a@${member}.service", command: {}}"#;
    assert_diagnostics(&config_with_systemd_unit(both, ""), &[("Q102", 11, 58)]);
    assert_diagnostics(
        &config_with_systemd_unit(each, "      args: command\n"),
        &[("Q104", 13, 13)],
    );
    assert_diagnostics(&config_with_systemd_unit(each, "      args: {}\n"), &[("Q102", 13, 13)]);
    assert_diagnostics(
        &config_with_systemd_unit(each, "      args: {env_file: etcd}\n"),
        &[("Q408", 13, 24)],
    );
    // Both hosts are this machine, so the members cannot share a unit name.
    assert_diagnostics(
        &config_with_systemd_unit("{systemd: etcd.service}", ""),
        &[("Q402", 10, 11)],
    );
}

/// Loading checks IP addresses, but does not resolve host names.
/// Covers requirement E9 (tests/README.md).
#[test]
fn local_member_with_remote_address_warns() {
    check_with_replacement(
        "http://127.0.0.1:22379",
        "http://203.0.113.2:22379",
        &[("Q412", 10, 30)],
    );
    check_with_replacement(
        "http://127.0.0.1:22380",
        "'http://[2001:db8::2]:22380'",
        &[("Q412", 10, 60)],
    );
    check_with_replacement("http://127.0.0.1:22379", "http://etcd-2.example:22379", &[]);
    let text = VALID_CONFIG.replace("127.0.0.1:2238", "203.0.113.2:2238");
    let Loaded { found, .. } = load("quorate.yaml", &text, "/nowhere".as_ref());
    let said = format!("{} {:?}", found[0].message, found[0].help);
    assert!(said.contains("m2 is at 203.0.113.2") && said.contains("does not trust"), "{said}");
}

/// Covers requirement E16 (tests/README.md).
#[test]
fn expired_client_certificate_warns() {
    let folder = tempfile::tempdir().unwrap();
    let text = VALID_CONFIG
        .replace("      args: command", "      tls: {ca_file: c, cert_file: c, key_file: c}");
    let warned = |year: i32| {
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) =
            (date_time_ymd(1999, 1, 1), date_time_ymd(year, 1, 1));
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        fs::write(folder.path().join("c"), certificate.pem()).unwrap();
        let Loaded { config, found, .. } = load("quorate.yaml", &text, folder.path());
        assert!(config.is_some(), "{found:#?}");
        found.iter().map(|found| found.id).collect::<Vec<_>>()
    };
    assert_eq!(warned(2001), ["Q413"]);
    assert_eq!(warned(4000), [] as [&str; 0]);
}

#[test]
fn public_api_without_tokens_warns() {
    let open = "0.0.0.0:9912\nwebhook: {auth: none}\n";
    let with_api = |api: &str| VALID_CONFIG.replacen("127.0.0.1:0", &format!("{open}{api}"), 1);
    assert!(assert_diagnostics(&with_api(""), &[("Q410", 1, 9)]).is_some());
    assert_diagnostics(&with_api("api: {tokens: []}"), &[("Q410", 3, 6)]);
    assert_diagnostics(&with_api("api: {tokens: [{name: a, role: viewer, file: token}]}"), &[]);
    assert_diagnostics(
        &with_api("api: {tokens: [{name: a, role: viewer, file: no}]}"),
        &[("Q404", 3, 46)],
    );
    let open = VALID_CONFIG.replacen("127.0.0.1:0", "'[::]:9912'\nwebhook: {auth: none}", 1);
    assert_diagnostics(&open, &[("Q410", 1, 9)]);
}

#[test]
fn public_webhook_requires_explicit_auth() {
    check_with_replacement("127.0.0.1:0", "0.0.0.0:9912", &[("Q405", 1, 9), ("Q410", 1, 9)]);
    let tokens = "api: {tokens: [{name: a, role: viewer, file: token}]}\nwebhook";
    let beyond = |webhook: &str| format!("0.0.0.0:9912\n{tokens}: {webhook}");
    check_with_replacement("127.0.0.1:0", &beyond("{auth: none}"), &[]);
    check_with_replacement("127.0.0.1:0", &beyond("{auth: {bearer_file: token}}"), &[]);
    check_with_replacement(
        "127.0.0.1:0",
        &beyond("{auth: {bearer_file: tokn}}"),
        &[("Q404", 3, 31)],
    );
}

#[test]
fn tokens_have_names_roles_and_files() {
    let config =
        assert_diagnostics("api: {tokens: [{name: oncall, role: approver, file: token}]}\n", &[])
            .unwrap();
    assert_eq!((config.tokens[0].name.as_str(), config.tokens[0].role), ("oncall", Role::Approver));
    assert!(config.tokens[0].file.is_absolute());
    let twice =
        "api: {tokens: [{name: a, role: viewer, file: token}, {name: a, role: boss, file: no}]}\n";
    assert_diagnostics(twice, &[("Q402", 1, 61), ("Q104", 1, 70), ("Q404", 1, 82)]);
}

/// Loading accepts a valid kubeconfig and context, and reports an invalid `kubernetes` section. Otherwise, the mistake
/// would only show up much later, as an unreachable API server.
#[test]
fn kubeconfig_is_validated_on_load() {
    let folder = tempfile::tempdir().unwrap();
    let named = "{name: a, context: {cluster: a, user: a}}";
    let kubeconfig = format!(
        "clusters: [{{name: a, cluster: {{server: 'https://10.0.0.9:6443'}}}}]\ncontexts: [{named}]\n"
    );
    fs::write(folder.path().join("kubeconfig"), kubeconfig).unwrap();
    let load = |kubernetes: &str| {
        let text = VALID_CONFIG.replace("    mode: auto", &format!("    kubernetes: {kubernetes}"));
        let Loaded { config, found, .. } = load("quorate.yaml", &text, folder.path());
        let ids = found.iter().map(|found| found.id).collect::<Vec<_>>();
        (config.map(|config| config.clusters[0].kubernetes.clone()), ids)
    };
    let (file, context) = (folder.path().join("kubeconfig"), Some("a".to_owned()));
    let way = Kubernetes::Kubeconfig { file, context };
    assert_eq!(load("{kubeconfig: kubeconfig, context: a}"), (Some(Some(way)), vec![]));
    assert_eq!(load("{in_cluster: true}"), (Some(Some(Kubernetes::InCluster)), vec![]));
    for (kubernetes, id) in [
        ("{kubeconfig: kubeconfig}", "Q416"), // the file has no current context
        ("{kubeconfig: kubeconfig, context: b}", "Q416"),
        ("{kubeconfig: none, context: a}", "Q404"),
        ("{context: a}", "Q102"),
        ("{in_cluster: false}", "Q102"),
        ("{kubeconfig: kubeconfig, in_cluster: true}", "Q102"),
    ] {
        assert_eq!(load(kubernetes), (None, vec![id]), "{kubernetes}");
    }
}

/// Covers requirement E26 (tests/README.md).
#[test]
fn management_cluster_has_separate_access() {
    let folder = tempfile::tempdir().unwrap();
    let hub = "clusters: [{name: a, cluster: {server: 'https://10.0.0.9:6443'}}]\n\
               contexts: [{name: a, context: {cluster: a, user: a}}]\n";
    fs::write(folder.path().join("hub"), hub).unwrap();
    let load = |more: &str| {
        let kubernetes = format!("    kubernetes: {{in_cluster: true{more}}}");
        let text = VALID_CONFIG.replace("    mode: auto", &kubernetes);
        let Loaded { config, found, .. } = load("quorate.yaml", &text, folder.path());
        let cluster = config.map(|config| config.clusters[0].clone());
        let ways = cluster.map(|cluster| [cluster.kubernetes.clone(), cluster.management.clone()]);
        (ways, found.iter().map(|found| found.id).collect::<Vec<_>>())
    };
    let good = |management| (Some([Some(Kubernetes::InCluster), management]), vec![]);
    let hub = Kubernetes::Kubeconfig { file: folder.path().join("hub"), context: Some("a".into()) };
    assert_eq!(load(""), good(None));
    assert_eq!(load(", management: {kubeconfig: hub, context: a}"), good(Some(hub)));
    for (management, id) in [
        ("{kubeconfig: hub, context: b}", "Q416"),
        ("{kubeconfig: none, context: a}", "Q404"),
        ("{}", "Q102"),
        ("{in_cluster: true, services: {}}", "Q101"),
        ("hub", "Q103"),
    ] {
        assert_eq!(load(&format!(", management: {management}")), (None, vec![id]), "{management}");
    }
}

#[test]
fn control_plane_requires_address() {
    check_with_replacement(
        "{transport: local}",
        "{transport: local, control_plane: true}",
        &[("Q102", 21, 45)],
    );
    let text = VALID_CONFIG.replace("zone: b}", "address: 203.0.113.9, control_plane: true}");
    let config = assert_diagnostics(&text, &[]).unwrap();
    assert!(config.clusters[0].hosts.values().any(|host| host.control_plane));
}

/// Covers requirement C15 (tests/README.md).
#[test]
fn host_services_merge_with_defaults() {
    let unit = |name: &str| HostService::Unit(name.into());
    let pod = |path: &str| HostService::Pod(path.into());
    let services = |kubernetes: &str, host: &str| {
        let text = VALID_CONFIG.replace("    mode: auto", kubernetes).replace("zone: b}", host);
        let config = assert_diagnostics(&text, &[]).unwrap();
        let hosts = &config.clusters[0].hosts;
        ["h1", "h2"].map(|name| hosts[name].services.clone().into_iter().collect::<Vec<_>>())
    };
    let named = |name: &str, service: HostService| (name.to_owned(), service);
    assert_eq!(services("", "zone: b}"), [vec![], vec![]]);
    let (kubelet, runtime) = (unit("kubelet.service"), unit("containerd.service"));
    let node = vec![named("kubelet", kubelet.clone()), named("runtime", runtime)];
    let server = pod("/etc/kubernetes/manifests/kube-apiserver.yaml");
    let [controllers, scheduler] = ["controller-manager", "scheduler"].map(|name| {
        named(&name.replace('-', "_"), pod(&format!("/etc/kubernetes/manifests/kube-{name}.yaml")))
    });
    let first = vec![named("api_server", server.clone()), controllers.clone()];
    let plane = [first, node.clone(), vec![scheduler.clone()]].concat();
    let is_plane = "address: 203.0.113.9, control_plane: true}";
    assert_eq!(services("    kubernetes: {in_cluster: true}", is_plane), [node, plane]);
    let common = "    kubernetes: {in_cluster: true, services: {runtime: crio.service, api_server: a.service}}";
    let own = "services: {runtime: docker.service}, address: 203.0.113.9, control_plane: true}";
    let [h1, h2] = services(common, own);
    assert_eq!(h1, [named("kubelet", kubelet.clone()), named("runtime", unit("crio.service"))]);
    let (server, runtime) = (unit("a.service"), unit("docker.service"));
    let [server, kubelet, runtime] =
        [named("api_server", server), named("kubelet", kubelet), named("runtime", runtime)];
    assert_eq!(h2, [server, controllers, kubelet, runtime, scheduler]);
}

/// A host service cannot be an etcd member's unit, and its name cannot inject an option or a path.
/// Covers requirements C15, C(l) (tests/README.md).
#[test]
fn unsafe_host_services_are_rejected() {
    let with = |service: &str, expected: &[&str]| {
        let kubernetes = format!("    kubernetes: {{in_cluster: true, services: {service}}}");
        let command = VALID_CONFIG.find("        command:").unwrap()
            ..VALID_CONFIG.find("      data_dir").unwrap();
        let mut text = VALID_CONFIG.to_owned();
        text.replace_range(command, "        systemd: \"k3s@${member}.service\"\n");
        let text =
            text.replace("args: command", "args: drop_in").replace("    mode: auto", &kubernetes);
        let found = load("quorate.yaml", &text, std::path::Path::new("/")).found;
        let ids: Vec<_> = found.iter().map(|found| found.id).collect();
        assert_eq!(ids, expected, "{service}: {found:#?}");
    };
    with("{kubelet: k3s-agent.service}", &[]);
    with("{kubelet: k3s@m1.service}", &["Q402"]);
    for hostile in ["--now", "a b.service", "../x.service", "/a/../b", "$(id).service", "kubelet"] {
        let id = if hostile.starts_with('/') { "Q408" } else { "Q105" };
        with(&format!("{{kubelet: '{hostile}'}}"), &[id]);
    }
}

#[test]
fn webhook_auth_and_tls_are_validated() {
    let tls = "tls: {cert_file: token, key_file: token, client_ca_file: token}";
    check_with_first_line(&format!("{tls}\nwebhook: {{auth: mtls}}"), &[]);
    check_with_first_line(tls, &[("Q411", 1, 58)]);
    check_with_first_line("webhook: {auth: mtls}", &[("Q102", 1, 17)]);
    check_with_first_line("tls: {cert_file: token}", &[("Q102", 1, 6)]);
    check_with_first_line("webhook: {auth: {basic: {username: am, password_file: token}}}", &[]);
    check_with_first_line("webhook: {auth: {hmac: {secret_file: token}}}", &[]);
    check_with_first_line(
        "webhook: {auth: {hmac: {secret_file: token}, bearer_file: token}}",
        &[("Q102", 1, 17)],
    );
    check_with_first_line("webhook: {auth: {}}", &[("Q102", 1, 17)]);
    check_with_first_line("webhook: {auth: {hmac: {}}}", &[("Q102", 1, 24)]);
}

//! Real etcd with the listeners, names and tokens that each distribution gives it, watched by a real Prometheus.

use std::{fs, process::Command, time::Instant};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabAlertmanager, LabEtcd, LabEtcdBuilder, LabPrometheus,
        LabQuorate, QuorateSetup, RecordingRelay, eventually, stock_monitoring,
    },
    kubernetes::rbac::approve,
    operations::helm::presets::render_settings,
    rebuild::{
        bucket::run_until,
        etcd_auth::{PASSWORD, with_password},
        server_backups::endpoints_setup,
    },
    steps::{CLUSTER, SHORT_GRACE, await_run, await_verdict, cluster_view, runs},
    verdicts::doctor::{await_passing_check, await_warning},
};

const LOOPBACK_METRICS: &str = "--listen-metrics-urls=http://127.0.0.1:2381";

/// kube-prometheus-stack with a chart's rules. Its Alertmanager has one receiver, and no route to quorate.
struct Stack {
    _prometheus: LabPrometheus,
    alertmanager: LabAlertmanager,
    pager: RecordingRelay,
}

impl Stack {
    /// Starts the stack, and a server with the preset's settings. The server runs outside the nodes, without Kubernetes.
    fn start_with_preset(etcd: &LabEtcd, preset: &str) -> (Self, LabQuorate) {
        let (mut config, groups) = render_settings(&format!(
            "--set preset={preset},monitoring.release=stack,agent.etcd.enabled=false"
        ));
        let pager = RecordingRelay::start();
        let mut routes = stock_monitoring::alertmanager_config(&pager.url());
        routes["route"] =
            json!({"receiver": "oncall", "group_by": ["alertname"], "group_wait": "1s"});
        routes["receivers"] =
            json!([{"name": "oncall", "webhook_configs": [{"url": pager.url()}]}]);
        let alertmanager =
            LabAlertmanager::builder_posting_to(&pager.url()).with_config(routes).start();
        let mut rules = stock_monitoring::alert_rules(&[]);
        let own = rules["groups"][0]["rules"].as_array_mut().unwrap();
        own.retain(|rule| {
            stock_monitoring::STACK_ALERTS.iter().any(|(name, _)| rule["alert"] == *name)
        });
        rules["groups"].as_array_mut().unwrap().extend(groups.as_array().unwrap().iter().cloned());
        let targets: Vec<_> = etcd.members().iter().map(|member| member.metrics.clone()).collect();
        let prometheus =
            LabPrometheus::builder().scrape("kube-etcd", &targets, None).with_rules(&rules);
        let prometheus = prometheus.alert_to(&alertmanager).start();

        let (mut entry, certs) = (config["clusters"][0].take(), etcd.certs().unwrap());
        entry.as_object_mut().unwrap().remove("kubernetes");
        entry["name"] = json!(CLUSTER);
        entry["etcd"]["endpoints"] = json!([etcd.member("m1").client]);
        entry["etcd"]["tls"] = json!({
            "ca_file": certs.ca(), "cert_file": certs.file("client", "crt"), "key_file": certs.file("client", "key"),
        });
        entry["prometheus"]["url"] = json!(prometheus.url());
        entry["alertmanager"]["url"] = json!(alertmanager.url());
        let setup = QuorateSetup::for_cluster(etcd, CLUSTER).with_grace_period(SHORT_GRACE);
        let quorate =
            setup.set("/clusters/0", entry).set("/notify", config["notify"].take()).start();
        await_verdict(&quorate, "healthy");
        assert_eq!(await_run(&quorate, &["succeeded"])["playbook"], "etcd-backup");
        await_passing_check(&quorate, "alerts");
        (Self { _prometheus: prometheus, alertmanager, pager }, quorate)
    }

    /// The labels of the alerts that the existing receiver has got.
    fn paged(&self) -> Vec<Value> {
        self.pager
            .received_requests()
            .iter()
            .map(|request| request.body["commonLabels"].clone())
            .collect()
    }
}

#[track_caller]
fn assert_defragments(etcd: &LabEtcd, quorate: &LabQuorate) {
    etcd.fragment_database("m1", 220);
    eventually(GENEROUS_TIMEOUT, "a defragmentation is proposed", || runs(quorate).len() > 1);
    approve(quorate, &await_run(quorate, &["awaiting_approval"]));
    assert_eq!(await_run(quorate, &["succeeded"])["playbook"], "etcd-defragment");
    assert!(etcd.member_names().all(|name| etcd.database_bytes(name).0 < 150 << 20));
}

/// Prometheus reports every member as down, because it cannot reach their metrics.
#[test]
#[ignore = "tier: full"]
fn kubeadm_with_loopback_metrics() {
    HostNamespaces::run_test(
        3,
        "platforms::distributions::kubeadm_with_loopback_metrics",
        |hosts| {
            let etcd = LabEtcdBuilder::with_members(3)
                .with_tls()
                .on_hosts(hosts)
                .arg(LOOPBACK_METRICS)
                .start();
            let (stack, quorate) = Stack::start_with_preset(&etcd, "kubeadm");
            await_warning(&quorate, &["does not scrape m1, m2 and m3", "--listen-metrics-urls"]);
            assert!(cluster_view(&quorate)["members"][0]["quota_bytes"].as_i64() > Some(0));

            stack.alertmanager.fire(
                &json!({"alertname": "etcdMembersDown", "job": "kube-etcd", "severity": "warning"}),
            );
            eventually(
                GENEROUS_TIMEOUT,
                "both quorate and the existing receiver have the alert",
                || {
                    quorate.cli(&["alerts"]).stdout.contains("etcdMembersDown")
                        && !stack.paged().is_empty()
                },
            );
            assert!(quorate.metric("quorate_last_alert_timestamp_seconds", &[]).is_some());
            assert!(
                stack.paged().iter().all(|labels| labels["alertname"] == "etcdMembersDown"),
                "{:?}",
                stack.paged()
            );

            etcd.kill9("m2");
            etcd.kill9("m3");
            eventually(GENEROUS_TIMEOUT, "the outage pages, and the survivor is saved", || {
                stack
                    .paged()
                    .iter()
                    .any(|labels| labels["kind"] == "outage" && labels["severity"] == "critical")
                    && runs(&quorate).iter().any(|run| {
                        run["playbook"] == "etcd-save-survivor" && run["state"] == "succeeded"
                    })
            });
        },
    );
}

/// The client port speaks only gRPC, and both HTTP listeners are on loopback.
fn check_rancher_listeners(hosts: &HostNamespaces, preset: &str) {
    let etcd = LabEtcdBuilder::with_members(3).with_tls().on_hosts(hosts).arg(LOOPBACK_METRICS);
    let etcd = etcd.arg("--listen-client-http-urls=https://127.0.0.1:2382").start();
    let (_stack, quorate) = Stack::start_with_preset(&etcd, preset);
    await_warning(&quorate, &["The metrics of m1, m2 and m3 cannot be read"]);
    assert_defragments(&etcd, &quorate);
}

#[test]
#[ignore = "tier: full"]
fn rke2_with_its_listeners() {
    HostNamespaces::run_test(3, "platforms::distributions::rke2_with_its_listeners", |hosts| {
        check_rancher_listeners(hosts, "rke2");
    });
}

#[test]
#[ignore = "tier: full"]
fn k3s_with_its_listeners() {
    HostNamespaces::run_test(3, "platforms::distributions::k3s_with_its_listeners", |hosts| {
        check_rancher_listeners(hosts, "k3s");
    });
}

/// Since Talos 1.14, the client port speaks only gRPC, and HTTP has a port of its own with the same certificates.
#[test]
#[ignore = "tier: full"]
fn talos_with_its_listeners() {
    HostNamespaces::run_test(3, "platforms::distributions::talos_with_its_listeners", |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).with_tls().on_hosts(hosts).arg(LOOPBACK_METRICS);
        let etcd = etcd.arg("--listen-client-http-urls=https://0.0.0.0:2383").start();
        let (_stack, quorate) = Stack::start_with_preset(&etcd, "talos");
        await_warning(&quorate, &["does not scrape m1, m2 and m3"]);
        eventually(GENEROUS_TIMEOUT, "the members' metrics are read", || {
            cluster_view(&quorate)["members"][0]["quota_bytes"].as_i64() > Some(0)
                && !quorate.cli(&["doctor", CLUSTER]).stdout.contains("The metrics of")
        });
    });
}

/// Each member advertises its pod's DNS name and the shared Service, while Prometheus labels it with the pod's address.
#[test]
#[ignore = "tier: full"]
fn bitnami_with_dns_names_and_expiring_tokens() {
    HostNamespaces::run_test(
        3,
        "platforms::distributions::bitnami_with_dns_names_and_expiring_tokens",
        |hosts| {
            let key = tempfile::NamedTempFile::new().unwrap();
            fs::write(&key, "a key of the members").unwrap();
            let tokens = format!(
                "--auth-token=jwt,priv-key={},sign-method=HS256,ttl=10s",
                key.path().display()
            );
            let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).arg(&tokens).start();
            let (service, mut names) =
                ("etcd.db.svc.cluster.local", vec!["127.0.0.1 localhost".to_owned()]);
            for (ordinal, member) in etcd.members().iter().enumerate() {
                let pod = format!("etcd-{ordinal}.etcd-headless.db.svc.cluster.local");
                names.push(format!("{} {pod} {service}", member.address));
                etcd.stop(&member.name);
                etcd.start_with(
                    &member.name,
                    &[&format!("--advertise-client-urls=http://{pod}:2379,http://{service}:2379")],
                );
                etcd.wait_leader();
            }
            // The test has a mount namespace of its own.
            let table = etcd.dir().join("hosts");
            fs::write(&table, names.join("\n") + "\n").unwrap();
            assert!(
                Command::new("mount")
                    .arg("--bind")
                    .arg(&table)
                    .arg("/etc/hosts")
                    .status()
                    .unwrap()
                    .success()
            );
            etcd.enable_auth(PASSWORD, "client");

            let targets: Vec<_> =
                etcd.members().iter().map(|member| member.client.clone()).collect();
            let prometheus = LabPrometheus::builder().scrape("db/etcd", &targets, None).start();
            let setup = with_password(endpoints_setup(&etcd)).prometheus(&prometheus);
            let setup =
                setup.set("/clusters/0/etcd/endpoints", json!([format!("http://{service}:2379")]));
            let quorate = setup.set("/clusters/0/etcd/distribution", json!("bitnami")).start();
            let started = Instant::now();
            eventually(
                GENEROUS_TIMEOUT,
                "the targets are matched, and the first tokens have expired",
                || {
                    let page = quorate.cli(&["clusters", CLUSTER]).stdout;
                    page.matches("prometheus  1").count() == 3 && started.elapsed().as_secs() > 11
                },
            );
            await_passing_check(&quorate, "rights");
            run_until(&quorate, &["etcd-backup"], "succeeded");
            etcd.kill9("m1");
            etcd.kill9("m3");
            await_verdict(&quorate, "lost");
            let page = quorate.cli(&["why", CLUSTER]).stdout;
            assert!(page.contains("endpoints.md#bitnami") && page.contains("m2"), "{page}");
        },
    );
}

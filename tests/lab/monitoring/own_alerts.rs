//! The files in `deploy/examples`, confirmed by a real Prometheus, in clusters without an `etcd` section.

use std::{
    fs::{self, File},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::SystemTime,
};

use axum::{
    Json, Router,
    http::{HeaderMap, Uri},
    routing::{get, post},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle};

use crate::{
    harness::{
        Daemon, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder,
        LabKubernetes, LabPrometheus, LabQuorate, LabTools, LabWebhookBody, Machines, QuorateSetup,
        TestDir, block_on_shared_runtime, eventually, eventually_some, free_ports, repo_path,
    },
    steps::{CLUSTER, auto_mode_setup, await_run, cli_stdout, incidents, runs},
};

/// An application that exports fixed metrics and records the calls to its API.
pub(crate) struct FakeMonitoredApp {
    pub(crate) url: String,
    pub(crate) calls: mpsc::Receiver<(String, Value)>,
    task: JoinHandle<std::io::Result<()>>,
}

impl FakeMonitoredApp {
    pub(crate) fn start(metrics: String) -> Self {
        let (sender, calls) = mpsc::channel();
        let record = move |uri: Uri, Json(body): Json<Value>| async move {
            sender.send((uri.to_string(), body)).unwrap();
        };
        let router = Router::new()
            .route("/metrics", get(move || async move { metrics }))
            .fallback(post(record));
        Self::serve(router, calls)
    }

    fn serve(router: Router, calls: mpsc::Receiver<(String, Value)>) -> Self {
        block_on_shared_runtime(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            Self { url, calls, task: tokio::spawn(axum::serve(listener, router).into_future()) }
        })
    }
}

impl Drop for FakeMonitoredApp {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn start_prometheus_scraping(url: &str) -> LabPrometheus {
    let prometheus = LabPrometheus::builder().scrape("app", &[url.to_owned()], None).start();
    eventually(GENEROUS_TIMEOUT, "the target is scraped", || prometheus.query("up == 1").is_some());
    prometheus
}

const SHORT_GRACE: &str = "for: 4s, samples: 2, max_gap: 4s";

/// An example from `own-alerts` with a short grace period and these replacements.
pub(crate) fn edited_example_rules(name: &str, edits: &[(&str, &str)]) -> String {
    let mut edits = edits.to_vec();
    edits.push(("for: 2m, samples: 4, max_gap: 40s", SHORT_GRACE));
    edited_example(&format!("own-alerts/{name}"), &edits)
}

fn edited_example(name: &str, edits: &[(&str, &str)]) -> String {
    let text = fs::read_to_string(repo_path(&format!("deploy/examples/{name}.yaml"))).unwrap();
    edits.iter().fold(text, |text, (from, to)| {
        assert!(text.contains(from), "{name} has no {from}");
        text.replace(from, to)
    })
}

fn setup_without_etcd(etcd: &LabEtcd, prometheus: &LabPrometheus, rules: &str) -> QuorateSetup {
    let setup = QuorateSetup::for_cluster(etcd, CLUSTER)
        .unset("/clusters/0/etcd")
        .unset("/clusters/0/hosts");
    setup.prometheus(prometheus).with_rule_file(rules)
}

fn fire_alert(quorate: &LabQuorate, name: &str, labels: &[(&str, &str)]) {
    let alert = LabWebhookBody::firing(name, "2026-11-21T03:33:52Z").label("cluster", CLUSTER);
    let alert = labels.iter().fold(alert, |alert, (name, value)| alert.label(name, value));
    assert_eq!(quorate.post_webhook(&alert).code, 200);
}

/// Checks that the approval request shows the evidence, approves it, and waits for the run to succeed.
fn approve(quorate: &LabQuorate, alert: &str, result: &str) {
    let run = eventually_some(GENEROUS_TIMEOUT, "approval is requested", || {
        runs(quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    let id = run["id"].as_str().unwrap();
    let view = || quorate.get(&format!("runs/{id}")).json();
    let (gist, page) = (view()["ask"]["gist"].take(), cli_stdout(quorate, &["why", id]));
    eprintln!("{page}");
    for (field, text) in [("alerts", alert), ("queries", result)] {
        assert!(gist[field][0].as_str().unwrap().contains(text), "{gist}");
    }
    assert!(page.contains(alert));
    assert!(
        page.split_once("What to do").unwrap().0.contains(result.trim_end()),
        "the page leads with the reading"
    );
    assert!(!page.contains("etcd"));
    cli_stdout(
        quorate,
        &["approve", id, "--digest", view()["ask"]["digest"].as_str().unwrap(), "--reason", "test"],
    );
    eventually(GENEROUS_TIMEOUT, "the run ends", || view()["outcome"].is_string());
    assert_eq!(view()["outcome"], "succeeded", "{}", view());
}

#[test]
#[ignore = "tier: ci"]
fn disk_cleanup_runs_on_alerting_host() {
    let (etcd, logs) = (LabEtcdBuilder::with_members(1).start(), TestDir::new("logs"));
    File::create(logs.join("old.gz")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    File::create(logs.join("new.gz")).unwrap();
    let series =
        |name, value| format!("node_filesystem_{name}_bytes{{mountpoint=\"/\"}} {value}\n");
    let app = FakeMonitoredApp::start(series("avail", 20) + &series("size", 1000));
    let prometheus = start_prometheus_scraping(&app.url);
    let rules =
        edited_example_rules("disk-cleanup", &[("/var/log", logs.path().to_str().unwrap())]);
    let quorate = setup_without_etcd(&etcd, &prometheus, &rules)
        .set("/clusters/0/hosts", json!({"web1": {"address": "127.0.0.1"}}))
        .with_agents()
        .start();
    let alert = "NodeFilesystemAlmostOutOfSpace";
    fire_alert(
        &quorate,
        alert,
        &[("instance", app.url.trim_start_matches("http://")), ("mountpoint", "/")],
    );
    approve(&quorate, alert, "free_percent = 2 ");
    assert!(!logs.join("old.gz").exists() && logs.join("new.gz").exists());
    let labels = [("cluster", CLUSTER), ("playbook", "delete-old-logs"), ("outcome", "succeeded")];
    assert_eq!(quorate.metric("quorate_repair_attempts_total", &labels), Some(1.0));
}

#[test]
#[ignore = "tier: ci"]
fn http_call_escapes_hostile_label() {
    let queue = "../a\"} or '\\\n#?&é.*";
    let app = FakeMonitoredApp::start(format!(
        "queue_depth{{queue={}}} 5000\nqueue_depth{{queue=\"b\"}} 1\n",
        json!(queue)
    ));
    let (etcd, prometheus) =
        (LabEtcdBuilder::with_members(1).start(), start_prometheus_scraping(&app.url));
    let as_regex = "  queries:\n    regex: queue_depth{queue=~'${subject.queue}'}";
    let any_queue = (", pattern: '[a-z0-9][a-z0-9_.-]*'", "");
    let edits =
        [("https://jobs.example.com", app.url.as_str()), ("  queries:", as_regex), any_queue];
    let rules = edited_example_rules("http-call", &edits);
    let quorate = setup_without_etcd(&etcd, &prometheus, &rules).start();
    fire_alert(&quorate, "QueueBacklog", &[("queue", queue)]);
    approve(&quorate, "QueueBacklog", "depth = 5000 ");
    let path = "/queues/..%2Fa%22%7D%20or%20%27%5C%0A%23%3F%26%C3%A9.%2A/workers";
    let body = json!({"count": 1, "reason": format!("Backlog in {queue}")});
    assert_eq!(app.calls.try_iter().collect::<Vec<_>>(), [(path.to_owned(), body)]);
}

/// One cluster without `match` in `auto` mode, on a Prometheus that has only staging's backlog in the queue `a`.
fn start_beside_staging(
    edit: impl FnOnce(QuorateSetup) -> QuorateSetup,
) -> (LabQuorate, FakeMonitoredApp, (LabEtcd, LabPrometheus)) {
    let app = FakeMonitoredApp::start(format!(
        "queue_depth{{cluster=\"staging\",queue=\"a\"}} 5000\n\
         queue_depth{{cluster=\"{CLUSTER}\",queue=\"b\"}} 5000\nqueue_depth{{queue=\"c\"}} 5000\n"
    ));
    let (etcd, prometheus) =
        (LabEtcdBuilder::with_members(1).start(), start_prometheus_scraping(&app.url));
    let rules = edited_example_rules("http-call", &[("https://jobs.example.com", &app.url)]);
    let setup = setup_without_etcd(&etcd, &prometheus, &rules)
        .unset("/clusters/0/match")
        .set("/clusters/0/mode", json!("auto"));
    (edit(setup).start(), app, (etcd, prometheus))
}

fn fire_backlog(quorate: &LabQuorate, cluster: &str, queue: &str) {
    let alert = LabWebhookBody::firing("QueueBacklog", "2026-11-21T03:33:52Z");
    let alert = alert.label("cluster", cluster).label("queue", queue);
    assert_eq!(quorate.post_webhook(&alert).code, 200);
}

#[test]
#[ignore = "tier: ci"]
fn selector_excludes_alerts_and_series_of_staging() {
    let selector = json!(format!("{{cluster={CLUSTER:?}}}"));
    let (quorate, app, _servers) =
        start_beside_staging(|setup| setup.set("/clusters/0/prometheus/selector", selector));
    fire_backlog(&quorate, "staging", "a");
    // A missing label contradicts nothing, in an alert or in a result.
    fire_backlog(&quorate, "", "c");
    await_run(&quorate, &["succeeded"]);
    assert_eq!(incidents(&quorate, "queue-backlog").len(), 1);

    fire_backlog(&quorate, CLUSTER, "a");
    eventually(GENEROUS_TIMEOUT, "staging's series confirms nothing", || {
        let all = json!(incidents(&quorate, "queue-backlog")).to_string();
        all.contains("contradicts `prometheus.selector`") && all.contains("staging")
    });
    let paths: Vec<_> = app.calls.try_iter().map(|(path, _)| path).collect();
    assert_eq!(paths, ["/queues/c/workers"]);
}

#[test]
#[ignore = "tier: full"]
fn match_takes_precedence_over_selector() {
    let (quorate, _app, _servers) = start_beside_staging(|setup| {
        setup
            .set("/clusters/0/prometheus/selector", json!(format!("{{cluster={CLUSTER:?}}}")))
            .set("/clusters/0/match", json!("{cluster=\"eu-1\"}"))
    });
    fire_backlog(&quorate, "eu-1", "b");
    await_run(&quorate, &["succeeded"]);
}

#[test]
#[ignore = "tier: full"]
fn alerts_of_several_clusters_need_approval() {
    let (quorate, app, _servers) = start_beside_staging(|setup| setup);
    fire_backlog(&quorate, CLUSTER, "b");
    await_run(&quorate, &["succeeded"]);
    fire_backlog(&quorate, "staging", "a");
    let run = eventually_some(GENEROUS_TIMEOUT, "the second run asks or ends", || {
        let run = runs(&quorate).into_iter().nth(1)?;
        (run["state"] == "awaiting_approval" || run["outcome"].is_string()).then_some(run)
    });
    assert_eq!(run["state"], "awaiting_approval");
    let page = cli_stdout(&quorate, &["why", run["id"].as_str().unwrap()]);
    assert!(page.contains("cluster=\"staging\"") && page.contains("several"), "{page}");
    assert_eq!(app.calls.try_iter().count(), 1);
}

#[test]
#[ignore = "tier: full"]
fn example_polls_job_until_done() {
    let (sender, calls) = mpsc::channel();
    let start = move |uri: Uri, headers: HeaderMap| async move {
        sender.send((uri.to_string(), json!(headers["authorization"].to_str().unwrap()))).unwrap();
        Json(json!({"id": 7}))
    };
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&polls);
    let status = move || async move {
        let is_done = counter.fetch_add(1, Ordering::SeqCst) >= 2;
        Json(json!({"status": if is_done { "done" } else { "running" }}))
    };
    let router = Router::new().route("/jobs", post(start)).route("/jobs/7", get(status));
    let (app, etcd) =
        (FakeMonitoredApp::serve(router, calls), LabEtcdBuilder::with_members(1).start());
    let edits = [("https://search.example.com", app.url.as_str()), ("delay: 5s", "delay: 1s")];
    let setup = auto_mode_setup(&etcd).with_rule_file(&edited_example_rules("poll-job", &edits));
    fs::write(setup.dir().join("api.token"), "Bearer s3cret\n").unwrap();
    let quorate = setup.start();
    fire_alert(&quorate, "SearchIndexStale", &[]);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(
        app.calls.try_iter().collect::<Vec<_>>(),
        [("/jobs".to_owned(), json!("Bearer s3cret"))]
    );
    assert_eq!(polls.load(Ordering::SeqCst), 3);
}

const STAND_IN_UNIT: &str =
    "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n";

/// The rules of `plain-hosts`. The fixed metrics come from another address than the host's, so the queries ignore
/// `instance`.
fn plain_hosts_rules() -> String {
    let grace = ("for: 1m", SHORT_GRACE);
    let edits = [
        grace,
        ("instance=\"${subject.instance}\", ", ""),
        ("instance=\"${params.instance}\", ", ""),
    ];
    let restart = edited_example("plain-hosts/rules/restart-service", &edits);
    format!("{restart}---\n{}", edited_example("plain-hosts/rules/collect-diagnostics", &[grace]))
}

#[test]
#[ignore = "tier: full"]
fn plain_host_is_diagnosed_and_repaired() {
    HostNamespaces::run_test(
        1,
        "monitoring::own_alerts::plain_host_is_diagnosed_and_repaired",
        |hosts| {
            let machines = Machines::boot_all(hosts);
            let etcd = LabEtcdBuilder::with_members(1)
                .by_systemd(EtcdInstallKind::Debian, &machines)
                .start();
            let shell = machines.shell();
            shell.write_file(1, "/etc/systemd/system/nginx.service", STAND_IN_UNIT);
            shell.run(1, "systemctl daemon-reload && systemctl enable nginx.service");
            let series = ["failed", "active"].map(|state| {
                format!("node_systemd_unit_state{{name=\"nginx.service\",state=\"{state}\"}} 1\n")
            });
            let app = FakeMonitoredApp::start(series.concat());
            let prometheus = start_prometheus_scraping(&app.url);
            let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
                .on_machines(&etcd, &machines)
                .unset("/clusters/0/etcd")
                .set("/clusters/0/hosts/h1/services", json!({"nginx": "nginx.service"}))
                .prometheus(&prometheus)
                .with_rule_file(&plain_hosts_rules())
                .start();

            let instance = ("instance", "h1:9100");
            fire_alert(&quorate, "NodeFilesystemSpaceFillingUp", &[instance]);
            let report = await_run(&quorate, &["succeeded"]);
            assert!(report.to_string().contains("Mounted on"), "{report:#}");

            let alert = "NodeSystemdServiceFailed";
            fire_alert(&quorate, alert, &[instance, ("name", "nginx.service")]);
            approve(&quorate, alert, "failed = 1 ");
            shell.run(1, "systemctl is-active nginx.service");
        },
    );
}

/// Steps that follow the one in the HTTP example.
const QUERYING_STEPS: &str = r#"
    - name: all
      prometheus.query: {query: queue_depth}
      until: size(steps.all.output.series) == 2 && !has(steps.all.output.value)
      retry: {attempts: 3, delay: 1s}
    - name: began
      prometheus.query: {query: time()}
    - name: later
      prometheus.query: {query: time()}
      until: steps.later.output.value > steps.began.output.value + 2.0
      retry: {attempts: 30, delay: 500ms}
  verify:
    query: queue_depth{queue="${alert.annotations.spare}"}
    that: query.value == 1.5 && query.series[0].labels.queue == alert.annotations.spare
    message: The spare queue is not short.
    retry: {attempts: 3, delay: 1s}
"#;

#[test]
#[ignore = "tier: full"]
fn playbook_polls_and_verifies_with_queries() {
    let spare = "b\"} or '\\";
    let app = FakeMonitoredApp::start(format!(
        "queue_depth{{queue=\"mail\"}} 5000\nqueue_depth{{queue={}}} 1.5\n",
        json!(spare)
    ));
    let (etcd, prometheus) =
        (LabEtcdBuilder::with_members(1).start(), start_prometheus_scraping(&app.url));
    let rules = edited_example_rules("http-call", &[("https://jobs.example.com", &app.url)]);
    let quorate = setup_without_etcd(&etcd, &prometheus, &(rules + QUERYING_STEPS)).start();
    let alert = LabWebhookBody::firing("QueueBacklog", "2026-11-21T03:33:52Z")
        .label("cluster", CLUSTER)
        .label("queue", "mail")
        .annotation("spare", spare);
    assert_eq!(quorate.post_webhook(&alert).code, 200);
    approve(&quorate, "QueueBacklog", "depth = 5000 ");
    assert_eq!(app.calls.try_iter().count(), 1);
}

#[test]
#[ignore = "tier: ci"]
fn unusable_results_never_confirm() {
    let (etcd, app) = (
        LabEtcdBuilder::with_members(1).start(),
        FakeMonitoredApp::start("queue_depth{queue=\"mail\"} 5000\n".into()),
    );
    let mut prometheus = start_prometheus_scraping(&app.url);
    // A failing remote read gives the local series together with a warning.
    let partial = LabPrometheus::builder().scrape("app", std::slice::from_ref(&app.url), None);
    let partial = partial.remote_read(&format!("{}/read", app.url)).start();
    let failures = [
        ("queue_depth{queue=\"${subject.queue}\"}", "is empty"),
        ("queue_depth{queue=~\"${subject.queue}\"}", "is empty"),
        ("queue_depth{", "parse error"),
        ("{__name__=~\"queue_depth|up\"}", "has 2 series"),
        ("queue_depth / 0", "not a finite number"),
        ("queue_depth[1m]", "instant vector"),
    ];
    let base = edited_example_rules("http-call", &[("https://jobs.example.com", &app.url)]);
    let (response, playbook) = base.split_once("---\n").unwrap();
    let variants = failures.iter().enumerate().map(|(index, (query, _))| {
        response.replace("queue-backlog", &format!("case{index}")).replace(failures[0].0, query)
    });
    let rules = variants.chain([playbook.to_owned()]).collect::<Vec<_>>().join("---\n");
    let quorate = setup_without_etcd(&etcd, &prometheus, &rules)
        .set("/clusters/0/mode", json!("auto"))
        // quorate checks its own network by connecting to the control targets. Without reachable ones, it would
        // conclude from a stopped Prometheus that it is itself cut off.
        .set("/control_targets", json!([app.url, partial.url()]))
        .with_another_cluster("partial", |cluster| {
            cluster["prometheus"]["url"] = json!(partial.url());
        })
        .start();
    eventually(GENEROUS_TIMEOUT, "the partial result has a value", || {
        partial.query("queue_depth").is_some()
    });
    fire_alert(&quorate, "QueueBacklog", &[("cluster", "partial"), ("queue", "mail")]);
    // If quorate did not escape these label values in its query, they would select the queue `mail`.
    for queue in ["x\"} or queue_depth{queue=\"mail", ".*"] {
        fire_alert(&quorate, "QueueBacklog", &[("queue", queue)]);
    }
    let await_unknown = |cluster: &str, response: &str, cause: &str, count: usize| {
        eventually(GENEROUS_TIMEOUT, &format!("{response} is unknown: {cause}"), || {
            let has_cause = |incident: &&Value| {
                let why = quorate.get(&format!("why/{}", incident["id"].as_str().unwrap())).json();
                incident["cluster"] == cluster
                    && incident["decision"]["reason"] == "unknown"
                    && why["problem"].as_str().unwrap().contains(cause)
            };
            incidents(&quorate, response).iter().filter(has_cause).count() == count
        });
    };
    for (index, (_, cause)) in failures.iter().enumerate() {
        await_unknown(CLUSTER, &format!("case{index}"), cause, 2);
    }
    await_unknown("partial", "case0", "may be partial", 1);
    prometheus.stop();
    await_unknown(CLUSTER, "case0", "cannot query Prometheus", 2);
    let page = cli_stdout(&quorate, &["why", CLUSTER]);
    eprintln!("{page}");
    assert!(page.contains("cannot be confirmed") && runs(&quorate).is_empty());
}

#[test]
#[ignore = "tier: ci"]
fn crash_looping_deployment_is_restarted() {
    const PODS_PATH: &str = "/api/v1/namespaces/default/pods";
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &[]);
    let labels = json!({"app": "cart"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": "cart"}]}});
    kubernetes.create_object(
        "/apis/apps/v1/namespaces/default/deployments",
        &json!({"metadata": {"name": "cart"}, "spec": {"selector": {"matchLabels": labels}, "template": template}}),
    );
    let pods = || kubernetes.get(PODS_PATH)["items"].as_array().cloned().unwrap_or_default();
    let pod = eventually_some(GENEROUS_TIMEOUT, "the pod exists", || pods().pop());
    // There is no kubelet, so the test reports the container's state.
    let status = json!({"name": "app", "image": "cart", "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
    kubernetes.patch(
        &format!("{PODS_PATH}/{}/status", pod["metadata"]["name"].as_str().unwrap()),
        &json!({"status": {"containerStatuses": [status]}}),
    );
    let port = free_ports(2);
    let command = format!(
        "{} --kubeconfig={} --resources=pods --host=127.0.0.1 --port={port} --telemetry-host=127.0.0.1 --telemetry-port={}",
        LabTools::kwok().with_file_name("kube-state-metrics").display(),
        kubernetes.kubeconfig().display(),
        port + 1
    );
    let mut exporter = Daemon::new(
        command.split(' ').map(String::from).collect(),
        kubernetes.dir(),
        &kubernetes.dir().join("exporter.log"),
    );
    exporter.start();
    let prometheus = start_prometheus_scraping(&format!("http://127.0.0.1:{port}"));
    let quorate =
        setup_without_etcd(&etcd, &prometheus, &edited_example_rules("rollout-restart", &[]))
            .set("/clusters/0/kubernetes", json!({"kubeconfig": kubernetes.kubeconfig()}))
            .start();
    let alert = "KubeDeploymentReplicasMismatch";
    fire_alert(&quorate, alert, &[("namespace", "default"), ("deployment", "cart")]);
    approve(&quorate, alert, "crashing = 1 ");
    eventually(GENEROUS_TIMEOUT, "the rollout creates a pod", || {
        pods().iter().any(|pod| {
            pod["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"].is_string()
        })
    });
}

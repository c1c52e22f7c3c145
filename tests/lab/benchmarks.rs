//! Measures repairs against manual scripts, and quorate with thousands of nodes.
//!
//! `benches/run hosts restore pods nodes` runs these with the release build and compares the results with their
//! targets.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    ops::RangeInclusive,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    harness::{
        ApiServerRunner, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabControlPlanes,
        LabEtcd, LabEtcdBuilder, LabEtcdPods, LabKubernetes, LabQuorate, LabSshClient,
        LabWebhookBody, Machines, create_healthy_lease, eventually, repo_path,
    },
    kubernetes::{
        nodes,
        rbac::{assert_fails_without_verb, await_node_verdict, start_and_approve},
    },
    platforms::{stateful_sets, static_pods},
    steps::{
        CLUSTER, assert_rebuilt, auto_mode_setup, await_healthy_at_revision, await_incident_closed,
        await_run, await_verdict, incidents, resolve_quorum_alert, runs, send_quorum_alert,
    },
};

mod backups;
mod clients;
mod defrag;
mod failed_nodes;
mod failed_pods;
mod fencing;
mod incidents;
mod replay;
mod restore;
mod upload;

/// Keys in the cluster that is rebuilt.
const KEY_COUNT: u32 = 500;
/// The number of repetitions from which a median is taken.
const ROUNDS: usize = 15;

/// The environment variable that names the file for the results.
const RESULTS_FILE_ENV: &str = "QUORATE_FIGURES";

/// The amount of data in a large database, which `QUORATE_BENCH_MB` sets.
fn database_megabytes() -> u32 {
    env::var("QUORATE_BENCH_MB").map_or(150, |size| size.parse().unwrap())
}

fn report_duration(name: &str, took: Duration) {
    report_figure(name, &took.as_millis().to_string());
}

fn report_figure(name: &str, number: &str) {
    let line = format!("{name} {number}\n");
    eprint!("{line}");
    if let Some(path) = env::var_os(RESULTS_FILE_ENV) {
        let mut file = File::options().append(true).create(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

fn peak_memory_kb(pid: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    peak.unwrap().trim_end_matches("kB").trim().parse().unwrap()
}

fn median_duration(mut once: impl FnMut()) -> Duration {
    let round = |_| {
        let began = Instant::now();
        once();
        began.elapsed()
    };
    let mut rounds: Vec<Duration> = (0..ROUNDS).map(round).collect();
    rounds.sort_unstable();
    rounds[ROUNDS / 2]
}

/// Runs one command on each machine in parallel, over persistent SSH connections.
fn ssh_round_trip(config: &Path, control: &Path) {
    let ask = |n: u8| {
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(config).args(["-oControlMaster=auto", "-oControlPersist=60"]);
        ssh.arg(format!("-oControlPath={}/%h", control.display()));
        ssh.args([&format!("root@h{n}"), "true"]).stdin(Stdio::null()).spawn().unwrap()
    };
    for mut asked in [1, 2, 3].map(ask) {
        assert!(asked.wait().unwrap().success());
    }
}

/// Requests a plan, which makes quorate probe the whole cluster through every source.
fn trigger_full_probe(quorate: &LabQuorate) {
    let plan = json!({"playbook": "etcd-start-members", "cluster": CLUSTER});
    let answer = quorate.post("plans", &plan);
    assert_eq!(answer.code, 200, "{}", answer.text);
}

/// Reports the memory of the first machine's agent after the probes, and the time that a new agent needs to send its
/// greeting and exit.
fn measure_agent(shell: &LabSshClient) {
    for (name, field) in [("agent_kb", "VmRSS"), ("agent_own_kb", "RssAnon")] {
        let status = "/proc/$(pgrep --oldest --exact quorate)/status";
        report_figure(name, &shell.run(1, &format!("awk '/^{field}/ {{ print $2 }}' {status}")));
    }
    let starts = format!(
        "t=$(date +%s%N); for _ in $(seq {ROUNDS}); do quorate agent </dev/null >/dev/null; done; \
         echo $((($(date +%s%N) - t) / {ROUNDS} / 1000))"
    );
    report_figure("agent_start_us", &shell.run(1, &starts));
}

fn parse_timestamp(value: &Value) -> Timestamp {
    value.as_str().and_then(|text| text.parse().ok()).expect("a time")
}

/// The time at which the loss of quorum was confirmed.
fn confirmation_time(quorate: &LabQuorate) -> Timestamp {
    let incident = incidents(quorate, "etcd-quorum-lost").pop().unwrap();
    let events = incident["timeline"].as_array().unwrap();
    let is_it = |event: &&Value| event["text"].as_str().unwrap().starts_with("confirmed: ");
    parse_timestamp(&events.iter().find(is_it).unwrap()["at"])
}

/// The time from the incident's confirmation to the end of `run`.
fn repair_duration(quorate: &LabQuorate, run: &Value) -> Duration {
    parse_timestamp(&run["finished_at"]).duration_since(confirmation_time(quorate)).unsigned_abs()
}

fn destroy_majority(etcd: &LabEtcd) {
    for member in ["m2", "m3"] {
        etcd.stop(member);
        etcd.wipe(member);
    }
}

/// Times the start of two stopped members, then a rebuild after both lose their data, then the same rebuild by script.
#[test]
#[ignore = "tier: all"]
fn of_three_machines_over_ssh() {
    let test = "benchmarks::of_three_machines_over_ssh";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", KEY_COUNT);
        let soon = |text: &str| text.replace("cooldown: 5m", "cooldown: 1s");
        let setup =
            auto_mode_setup(&etcd).on_machines(&etcd, &machines).edit_rules("responses", soon);
        let setup = crate::membership::stopped::with_unattended_starts(setup);
        let mut quorate = setup.start();
        await_healthy_at_revision(&quorate, revision);
        let (config, control) =
            (machines.shell().config_path().to_owned(), quorate.path("control"));
        fs::create_dir(&control).unwrap();
        ssh_round_trip(&config, &control);
        report_duration("round_trip_ms", median_duration(|| ssh_round_trip(&config, &control)));
        report_duration("look_ms", median_duration(|| trigger_full_probe(&quorate)));
        measure_agent(machines.shell());

        for member in ["m2", "m3"] {
            etcd.stop(member);
        }
        // The measured time can include a 7 s stall: if the leader accepts a probe's read just before it steps down,
        // etcd takes that long to answer it.
        let began = Instant::now();
        await_verdict(&quorate, "lost");
        report_duration("lost_ms", began.elapsed());
        let began = Instant::now();
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(run["playbook"], "etcd-start-members");
        report_duration("start_members_ms", began.elapsed());
        await_verdict(&quorate, "healthy");
        resolve_quorum_alert(&quorate);
        await_incident_closed(&quorate, "etcd-quorum-lost");

        destroy_majority(&etcd);
        let again = LabWebhookBody::firing("etcdInsufficientMembers", "2026-11-21T05:00:00Z");
        assert_eq!(quorate.post_webhook(&again.label("cluster", CLUSTER)).code, 200);
        eventually(GENEROUS_TIMEOUT, "another repair begins", || runs(&quorate).len() == 2);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(run["playbook"], "etcd-rebuild-hosts");
        assert_rebuilt(&etcd, &quorate, KEY_COUNT as usize);
        report_duration("rebuild_ms", repair_duration(&quorate, &run));
        eprintln!("{}", quorate.log()); // The log shows how long each step took.

        quorate.sigterm();
        destroy_majority(&etcd);
        let began = Instant::now();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/by-hand-ssh.sh");
        assert!(Command::new(script).arg(&config).status().unwrap().success());
        report_duration("by_hand_ms", began.elapsed());
        assert_eq!(etcd.count_keys("m3", "k"), Some(i64::from(KEY_COUNT)));
    });
}

/// Times a rebuild after two members lose their data, first by quorate and then by script.
#[test]
#[ignore = "tier: all"]
fn of_static_pods() {
    HostNamespaces::run_test(3, "benchmarks::of_static_pods", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, mut quorate)) =
            (machines.shell(), static_pods::start_kubeadm_cluster(&machines));
        for n in [2, 3] {
            static_pods::restart_kubelet(shell, n, static_pods::WIPE_DATA_COMMAND);
        }
        send_quorum_alert(&quorate);
        report_duration(
            "rebuild_ms",
            repair_duration(&quorate, &await_run(&quorate, &["succeeded"])),
        );
        assert_rebuilt(&etcd, &quorate, 100);
        quorate.sigterm();
        for n in [2, 3] {
            shell.run(n, static_pods::WIPE_DATA_COMMAND);
        }
        let (began, script) = (Instant::now(), repo_path("benches/by-hand-static-pods.sh"));
        assert!(Command::new(script).arg(shell.config_path()).status().unwrap().success());
        report_duration("by_hand_ms", began.elapsed());
        assert_eq!(etcd.count_keys("m3", "k"), Some(100));
    });
}

/// Times a rebuild after two members lose their volumes, first by quorate and then by the manual procedure.
#[test]
#[ignore = "tier: all"]
fn of_a_stateful_set() {
    HostNamespaces::run_test(1, "benchmarks::of_a_stateful_set", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let mut quorate = stateful_sets::seed_and_start_quorate(&pods, |setup| setup);
        stateful_sets::destroy_members(&pods, &["etcd-1", "etcd-2"]);
        send_quorum_alert(&quorate);
        report_duration(
            "rebuild_ms",
            repair_duration(&quorate, &await_run(&quorate, &["succeeded"])),
        );
        assert_rebuilt(&pods.etcd, &quorate, 100);
        quorate.sigterm();
        stateful_sets::destroy_members(&pods, &["etcd-1", "etcd-2"]);
        let began = Instant::now();
        pods.rebuild_manually();
        report_duration("by_hand_ms", began.elapsed());
        assert_eq!(pods.etcd.count_keys("etcd-2", "k"), Some(100));
    });
}

/// Creates Ready nodes with leases that are never renewed. Each lists 50 images, to give it a realistic size.
fn add_nodes(kubernetes: &LabKubernetes, numbers: impl Iterator<Item = usize>) {
    let image = |n| json!({"names": [format!("images.example/app-{n}@sha256:{n:064}"), format!("images.example/app-{n}:1")]});
    let images: Vec<Value> = (0..50).map(image).collect();
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}], "images": images});
    for n in numbers {
        // As many labels as a cloud's node has.
        let mut labels = json!({"kubernetes.io/hostname": format!("n{n}")});
        for index in 1..20 {
            labels[format!("node.example.com/property-{index}")] =
                json!(format!("value-{}", n % index));
        }
        let metadata = json!({"name": format!("n{n}"), "labels": labels});
        kubernetes.create_object("/api/v1/nodes", &json!({"metadata": metadata, "status": status}));
        create_healthy_lease(kubernetes, &format!("n{n}"));
    }
}

fn add_nodes_in_parallel(kubernetes: &LabKubernetes, numbers: RangeInclusive<usize>) {
    const THREADS: usize = 8;
    let last = *numbers.end();
    std::thread::scope(|scope| {
        for first in numbers.take(THREADS) {
            scope.spawn(move || add_nodes(kubernetes, (first..=last).step_by(THREADS)));
        }
    });
}

/// Drains a node and returns the number of API requests, excluding the watches and lease listings of concurrent probes.
fn drain_and_count_requests(kubernetes: &LabKubernetes, quorate: &LabQuorate, node: &str) -> usize {
    let before = kubernetes.requested_paths().len();
    start_and_approve(quorate, &["node-drain", &format!("--set=node={node}")]);
    await_run(quorate, &["succeeded"]);
    let all = kubernetes.requested_paths().split_off(before);
    let is_of_look = |path: &&String| path.contains("kube-node-lease") || path.contains("watch=");
    assert!(all.iter().any(|path| path.contains("kube-node-lease")), "{all:#?}");
    assert!(!all.iter().any(|path| path.contains("continue=")), "a list has pages: {all:#?}");
    all.len() - all.iter().filter(is_of_look).count()
}

#[test]
#[ignore = "tier: all"]
fn of_five_thousand_nodes() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    add_nodes(&kubernetes, 1..=5);
    kubernetes.set_account_role(&LabKubernetes::role_for(&["node-drain"]));
    let section = json!({"kubeconfig": kubernetes.write_account_kubeconfig(), "nodes": {"transport": {"pod": {}}}});
    let mut quorate = crate::kubernetes::managed::managed_cluster_setup(&etcd, &section).start();
    await_node_verdict(&quorate, "n1", "ready");
    report_figure(
        "few_requests",
        &drain_and_count_requests(&kubernetes, &quorate, "n2").to_string(),
    );
    quorate.sigterm();
    add_nodes_in_parallel(&kubernetes, 6..=5000);
    let began = Timestamp::now();
    quorate.start();
    eventually(GENEROUS_TIMEOUT, "all have a verdict", || {
        quorate.metric("quorate_nodes", &[("verdict", "ready")]) == Some(5000.0)
    });
    let judged = Timestamp::now();
    // The watch starts when the last page of the list has been read.
    let mut requests = kubernetes.timed_requested_paths().into_iter();
    let (_, synced) = requests.find(|(path, at)| *at > began && path.contains("watch=")).unwrap();
    report_duration("sync_ms", synced.duration_since(began).unsigned_abs());
    report_duration("verdicts_ms", judged.duration_since(synced).unsigned_abs());
    report_figure(
        "many_requests",
        &drain_and_count_requests(&kubernetes, &quorate, "n3").to_string(),
    );
    let resident = quorate.metric("process_resident_memory_bytes", &[]).unwrap();
    report_figure("resident_mb", &format!("{:.0}", resident / 1_048_576.0));
}

/// The peak memory of a server with the settings of a preset, after it has backed up a database of 100 MB.
#[test]
#[ignore = "tier: all"]
fn of_a_hundred_nodes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    add_nodes_in_parallel(&kubernetes, 1..=100);
    etcd.put_megabytes("m1", 100);
    let mut quorate = crate::rebuild::server_backups::endpoints_setup(&etcd)
        .set("/clusters/0/kubernetes", json!({"kubeconfig": kubernetes.kubeconfig()}))
        .set("/clusters/0/triggers", json!(["alerts", "probes"]))
        .set("/clusters/0/schedule", json!({"etcd-backup": "24h"}))
        .start();
    await_run(&quorate, &["succeeded"]);
    await_node_verdict(&quorate, "n100", "ready");
    report_figure(
        "peak_mb",
        &(peak_memory_kb(&quorate.daemon().pid().unwrap().to_string()) / 1024).to_string(),
    );
}

/// Times a kubelet restart from the alert to the new process, minus the grace period. quorate has exactly the
/// Kubernetes RBAC permissions that the playbook needs. The test then removes one of them, and the restart must fail.
/// Covers requirements C14, C15 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn of_a_kubelet_that_is_restarted() {
    HostNamespaces::run_test(3, "benchmarks::of_a_kubelet_that_is_restarted", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let planes = LabControlPlanes::start(&etcd, &machines, 1, ApiServerRunner::Unit);
        let (kubernetes, shell) = (planes.client_with_nodes(3), machines.shell());
        let (playbook, grace) = ("node-restart-kubelet", Duration::from_secs(9));
        kubernetes.set_account_role(&LabKubernetes::role_for(&[playbook]));
        let quorate =
            nodes::without_tolerances(auto_mode_setup(&etcd).on_machines(&etcd, &machines))
                .set(
                    "/clusters/0/kubernetes/kubeconfig",
                    json!(kubernetes.write_account_kubeconfig()),
                )
                .start();
        let lose = |n: u8| {
            for node in ["n1", "n2", "n3"] {
                await_node_verdict(&quorate, node, "ready");
            }
            shell.run(n, "systemctl kill --signal=KILL kubelet");
            await_node_verdict(&quorate, &format!("n{n}"), "unreachable");
        };
        lose(3);
        // Try to inject a shell command through the Node object. The API server rejects it in names and labels, but a
        // kubelet can set the other fields freely. quorate must never execute it.
        let (mark, n3) = (quorate.path("reached"), "/api/v1/nodes/n3");
        let hostile = format!("-oProxyCommand=$(mkdir -p {})", mark.display());
        for metadata in [json!({"name": hostile}), json!({"name": "n9", "labels": {"a": hostile}})]
        {
            assert_eq!(
                kubernetes.try_create_object("/api/v1/nodes", &json!({"metadata": metadata})),
                422
            );
        }
        let labels =
            json!({"topology.kubernetes.io/zone": "reboot", "kubernetes.io/hostname": "a--force"});
        kubernetes
            .patch(n3, &json!({"metadata": {"labels": labels}, "spec": {"providerID": hostile}}));
        let addresses =
            ["Hostname", "InternalIP"].map(|kind| json!({"type": kind, "address": hostile}));
        kubernetes.patch(&format!("{n3}/status"), &json!({"status": {"addresses": addresses}}));
        let alerted = Timestamp::now();
        nodes::send_alert(&quorate, "n3");
        await_run(&quorate, &["succeeded"]);
        let since = "systemctl show --timestamp=us+utc -P ExecMainStartTimestamp kubelet";
        let started = shell.run(3, &format!("date -Ins -d \"$({since})\""));
        let took = started.parse::<Timestamp>().unwrap().duration_since(alerted);
        report_duration("kubelet_ms", Duration::try_from(took).unwrap().saturating_sub(grace));
        assert!(!mark.exists());
        shell.run(3, &format!("test ! -e {}", mark.display()));

        lose(2);
        assert_fails_without_verb(
            &kubernetes,
            &quorate,
            &[playbook, "--set=node=n2"],
            ["patch", "nodes", "n2"],
        );
        assert_eq!(shell.run(2, "systemctl show -P MainPID kubelet"), "0");
    });
}

/// `quorate init` on three TLS members, including the inspection of their hosts over SSH.
#[test]
#[ignore = "tier: all"]
fn of_init() {
    HostNamespaces::run_test(3, "benchmarks::of_init", |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .with_tls()
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start();
        let ssh = ["--ssh-config", machines.shell().config_path().to_str().unwrap()];
        let init = || assert!(crate::init::run_init_on_etcd(&etcd, &ssh).guessed_keys().is_empty());
        report_duration("init_ms", median_duration(init));
    });
}

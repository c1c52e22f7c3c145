//! Members that are kubeadm static pods.

use serde_json::{Value, json};

use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        LabSshClient, Machines, eventually,
    },
    membership::replacement,
    rebuild::{bucket::run_until, roll_back::assert_rolls_back_and_forth},
    steps::{
        CLUSTER, REPAIR_TIMEOUT, assert_new_cluster, assert_rebuilt, auto_mode_setup,
        await_decision_reason, await_healthy_at_revision, await_run, cli_stdout, cluster_view,
        member_and_cluster_ids, revision_from_metrics, runs, send_quorum_alert,
        send_route_test_alert, step_state_at,
    },
};

const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

/// For each machine, the checksums of the manifests and of quorate's files, and the listing of `/etc/kubernetes`.
fn file_checksums(shell: &LabSshClient) -> [String; 3] {
    let all =
        "cd /etc/kubernetes && find manifests .quorate -type f -exec sha256sum {} + 2>&1; ls -A";
    [1, 2, 3].map(|n| shell.run(n, all))
}

pub(crate) fn start_kubeadm_cluster(machines: &Machines<'_>) -> (LabEtcd, LabQuorate) {
    let etcd = LabEtcdBuilder::with_members(3)
        .with_tls()
        .by_systemd(EtcdInstallKind::Kubeadm, machines)
        .start();
    let revision = etcd.put_many("m1", "k", 100);
    let quorate = auto_mode_setup(&etcd)
        .on_machines(&etcd, machines)
        .set("/clusters/0/etcd/layout", json!("static_pods"))
        .set("/clusters/0/etcd/service", json!({"static_pod": MANIFEST}))
        .set("/watch/timeout", json!("4s"))
        .with_grace_period("{for: 8s, samples: 2, max_gap: 8s}")
        .edit_rules("responses", |text| {
            text.replace("cooldown: 5m", "cooldown: 1s").replace("max: 3,", "max: 9,")
        })
        .start();
    await_healthy_at_revision(&quorate, revision);
    (etcd, quorate)
}

/// Restarts the kubelet of machine `n` with an unreachable API server, as after a boot while etcd is down. Runs the
/// shell command `meanwhile` while the kubelet is stopped.
fn restart_kubelet_without_api(shell: &LabSshClient, n: u8, meanwhile: &str) {
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "lab",
        "clusters": [{"name": "lab", "cluster": {"server": "https://127.0.0.1:6443"}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab"}}],
    });
    shell.write_file(n, "/opt/kubeconfig", kubeconfig.to_string());
    let unit = "sed -i '/^ExecStart/s|$| --kubeconfig=/opt/kubeconfig|' /etc/systemd/system/kubelet.service";
    restart_kubelet(shell, n, &format!("{unit} && systemctl daemon-reload && {meanwhile}"));
}

pub(crate) fn restart_kubelet(shell: &LabSshClient, n: u8, meanwhile: &str) {
    shell.run(n, &format!("systemctl stop kubelet && {meanwhile} && systemctl start kubelet"));
}

/// A shell command that kills etcd and removes its data. The kubelet then keeps restarting it on the empty directory.
pub(crate) const WIPE_DATA_COMMAND: &str =
    "pkill -KILL -x etcd && pidwait -x etcd; rm -r /var/lib/etcd/member";

#[track_caller]
fn await_next_run_success(quorate: &LabQuorate, earlier: usize) -> Value {
    eventually(REPAIR_TIMEOUT, "another run begins", || runs(quorate).len() > earlier);
    await_run(quorate, &["succeeded"])
}

/// Rebuilds a kubeadm cluster, which must end with its original manifests. Of the two lost members' kubelets, one stops
/// its pod when the manifest is removed, and the other does not.
/// Covers requirements B8, E6, E8, E19 (tests/README.md).
#[test]
#[ignore = "tier: ci, versions"]
fn kubeadm_rebuild_restores_original_manifests() {
    let test = "platforms::static_pods::kubeadm_rebuild_restores_original_manifests";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        send_route_test_alert(&quorate);
        shell.run(1, &format!("cp {MANIFEST} {MANIFEST}.bak"));
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        assert!(told.contains("etcd.yaml.bak defines the same pod"), "{told}");
        shell.run(2, "systemctl stop kubelet");
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        assert!(told.contains("no kubelet runs on its host"), "{told}");
        shell.run(2, "systemctl start kubelet");
        // A kubelet forgets a pod when any file that defines it is removed, and needs up to 20 s to find it again.
        restart_kubelet(
            shell,
            1,
            &format!("mv {MANIFEST}.bak /etc/kubernetes/manifests/.etcd.bak"),
        );
        // The manifests keep etcd's default state, so that the wiped members below form an empty cluster.
        eventually(GENEROUS_TIMEOUT, "only the cluster state fails", || {
            let told = quorate.cli(&["doctor", CLUSTER]).stdout;
            let failed: Vec<_> = told.lines().filter(|line| line.contains("FAIL")).collect();
            !failed.is_empty() && failed.iter().all(|it| it.contains("initial-cluster-state=new"))
        });
        let (before, manifests) = (member_and_cluster_ids(&etcd), file_checksums(shell));
        restart_kubelet(shell, 2, WIPE_DATA_COMMAND);
        restart_kubelet_without_api(shell, 3, WIPE_DATA_COMMAND);
        send_quorum_alert(&quorate);
        let mut run = await_run(&quorate, &["succeeded", "cancelled"]);
        if run["state"] == "cancelled" {
            // A kubelet restarted its member just as it was fenced. That counts as outside interference, so the run was
            // rolled back.
            let failure = run["failure"].to_string();
            assert!(failure.contains("majority of the voters is running again"), "{failure}");
            run = await_next_run_success(&quorate, 1);
        }
        assert_eq!(run["playbook"], "etcd-rebuild-hosts");
        assert_rebuilt(&etcd, &quorate, 100);
        assert_new_cluster(&etcd, &before);
        assert_eq!(file_checksums(shell), manifests);
        for n in 1..=3 {
            let running = shell.run(n, "pgrep -ax etcd");
            assert!(running.lines().count() == 1 && !running.contains("existing"), "{running}");
        }
    });
}

/// The survivor was restarted without a quorum, and no kubelet reaches an API server. The other two members keep
/// restarting without data, and would form an empty cluster while the survivor is stopped for its copy.
/// Covers requirements E2, E3, E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rebuilds_although_kubelets_stop_no_pods() {
    let test = "platforms::static_pods::rebuilds_although_kubelets_stop_no_pods";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        let manifests = file_checksums(shell);
        for n in [2, 3] {
            shell.run(n, &format!("systemctl stop kubelet && {WIPE_DATA_COMMAND}"));
        }
        let old = etcd.pid("m1");
        restart_kubelet_without_api(shell, 1, "pkill -KILL -x etcd");
        eventually(GENEROUS_TIMEOUT, "m1 runs again", || {
            etcd.pid("m1").is_some_and(|new| Some(new) != old)
        });
        eventually(GENEROUS_TIMEOUT, "m1 has read its data", || {
            revision_from_metrics(&etcd, "m1").is_some()
        });
        for n in [2, 3] {
            restart_kubelet_without_api(shell, n, "true");
        }
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(step_state_at(&run, "blank.each[m2].blank_stop"), "done");
        assert_eq!(step_state_at(&run, "save[m1].quiet_copy"), "done");
        assert_rebuilt(&etcd, &quorate, 100);
        assert_eq!(file_checksums(shell), manifests);
    });
}

/// Covers requirements E6, E19 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn pod_repair_matches_fault() {
    let test = "platforms::static_pods::pod_repair_matches_fault";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        let (manifests, first) = (file_checksums(shell), etcd.pid("m1"));
        // After four crashes, the kubelet backs off for 40 s.
        for _ in 0..4 {
            eventually(GENEROUS_TIMEOUT, "m2 serves", || etcd.status("m2").is_some());
            shell.run(2, "pkill -KILL -x etcd && pidwait -x etcd; true");
        }
        replacement::send_members_down_alert(&quorate);
        assert_eq!(await_next_run_success(&quorate, 0)["playbook"], "etcd-start-members");
        etcd.pause("m2");
        assert_eq!(await_next_run_success(&quorate, 1)["playbook"], "etcd-restart-member");
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "more", 1));

        let old = member_and_cluster_ids(&etcd)["m3"];
        restart_kubelet(shell, 3, WIPE_DATA_COMMAND);
        // Outside automation restores the original manifest while the member joins using quorate's modified copy.
        shell.run(3, &format!("cp -p {MANIFEST} /etc/kubernetes/own"));
        let joins = "until pgrep -f 'state=[e]xisting'; do sleep 0.1; done";
        shell
            .run(3, &format!("timeout 300 sh -c \"{joins}\" && mv /etc/kubernetes/own {MANIFEST}"));
        assert_eq!(await_next_run_success(&quorate, 2)["playbook"], "etcd-replace-member");
        assert_ne!(member_and_cluster_ids(&etcd)["m3"], old);
        assert_rebuilt(&etcd, &quorate, 100);
        assert!(!shell.run(3, "pgrep -ax etcd").contains("existing"), "it runs by the copy");
        shell.run(3, "cd /etc/kubernetes && rm .quorate/etcd.superseded-* && rmdir .quorate");
        assert_eq!((file_checksums(shell), etcd.pid("m1")), (manifests, first));

        shell.run(2, &format!("mv {MANIFEST} /opt"));
        eventually(REPAIR_TIMEOUT, "one more run begins", || runs(&quorate).len() > 3);
        let run = await_run(&quorate, &["failed"]);
        let told = cli_stdout(&quorate, &["runs", run["id"].as_str().unwrap()]);
        assert!(told.contains("m2 is masked, so an operator may want it off"), "{told}");
        assert_eq!(etcd.pid("m2"), None);
    });
}

/// Rewrites the pod as RKE2 does, with all settings in a configuration file in the data directory.
fn configure_by_file(shell: &LabSshClient, n: u8) {
    let mut pod: Value = serde_yaml::from_str(&shell.run(n, &format!("cat {MANIFEST}"))).unwrap();
    let (etcd, mut config) = (&mut pod["spec"]["containers"][0], json!({}));
    for flag in &etcd["command"].as_array().unwrap()[1..] {
        let (name, text) = flag.as_str().unwrap()[2..].split_once('=').unwrap();
        let value = serde_json::from_str(text).unwrap_or_else(|_| json!(text));
        let (side, own) = name.strip_prefix("peer-").map_or(("client", name), |own| ("peer", own));
        if own.ends_with("-file") || own == "client-cert-auth" {
            config[format!("{side}-transport-security")][own] = value;
        } else if name.starts_with("initial-")
            || name.ends_with("-urls")
            || ["name", "data-dir"].contains(&name)
        {
            config[name] = value;
        }
    }
    etcd["command"] = json!(["etcd", "--config-file=/var/lib/etcd/config"]);
    shell.write_file(n, "/var/lib/etcd/config", config.to_string());
    shell.write_file(n, MANIFEST, pod.to_string());
    eventually(GENEROUS_TIMEOUT, "it runs so", || {
        shell.try_run(n, "pgrep -f '^etcd --config-file'").is_ok()
    });
}

/// Covers requirements E2, E7 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rke2_pods_are_observed_without_changes() {
    let test = "platforms::static_pods::rke2_pods_are_observed_without_changes";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        quorate.edit_config(|all| all["clusters"][0]["mode"] = json!("observe"));
        for (n, name) in (1..).zip(etcd.member_names()) {
            configure_by_file(shell, n);
            eventually(GENEROUS_TIMEOUT, "it serves", || etcd.put(name, "by", "file").is_ok());
        }
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "more", 1));
        eventually(GENEROUS_TIMEOUT, "their hosts show them", || {
            let members = cluster_view(&quorate)["members"].take();
            (0..3).all(|n| members[n]["readings"].to_string().contains("\"pid "))
        });
        let told = quorate.cli(&["doctor", CLUSTER]).stdout;
        assert!(told.contains("with a configuration file"), "{told}");
        for n in [2, 3] {
            shell.run(n, &format!("mv {MANIFEST} /opt && {WIPE_DATA_COMMAND}"));
        }
        let (manifests, survivor) = (file_checksums(shell), etcd.pid("m1"));
        send_quorum_alert(&quorate);
        await_decision_reason(&quorate, "observe");
        let plan = quorate.cli(&["plan", "etcd-rebuild-hosts", "--cluster", CLUSTER]).stdout;
        assert!(["lost", "Survivor", "m1"].iter().all(|told| plan.contains(told)), "{plan}");
        assert_eq!(
            (file_checksums(shell), etcd.pid("m1"), runs(&quorate).len()),
            (manifests, survivor, 0)
        );
    });
}

#[test]
#[ignore = "tier: full"]
fn kubeadm_roll_back_can_be_rolled_back() {
    let test = "platforms::static_pods::kubeadm_roll_back_can_be_rolled_back";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        let manifests = file_checksums(shell);
        run_until(&quorate, &["etcd-backup"], "succeeded");
        assert_rolls_back_and_forth(&etcd, &quorate, 100);
        assert_eq!(file_checksums(shell), manifests);
        for told in
            [quorate.cli(&["backups", CLUSTER]).stdout, runs(&quorate)[1]["ask"].to_string()]
        {
            assert!(told.contains("/etc/kubernetes/pki"), "{told}");
        }
    });
}

//! The chart's pods on real kubelets, beside an etcd that kubeadm has set up.

pub(crate) mod cluster;
mod members;

use serde_json::json;

use self::cluster::{KubeadmCluster, SERVER_POD};
use super::{RELEASED_CHART, documented_code_blocks};
use crate::harness::{
    GENEROUS_TIMEOUT, HostNamespaces, LabKubernetes, LabTools, Machines, add_summary_note,
    eventually,
};

/// A `StatefulSet`'s pod, which cannot move while its node is unreachable.
fn start_stateful_pod(kubernetes: &LabKubernetes, node: &str) {
    let labels = json!({"app": "store"});
    let container = json!({"name": "c", "image": "lab.example/base:1", "imagePullPolicy": "Never"});
    let pod = json!({"nodeName": node, "hostNetwork": true, "containers": [container]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    kubernetes.create_object(
        "/apis/apps/v1/namespaces/default/statefulsets",
        &json!({"metadata": {"name": "store"}, "spec": spec}),
    );
    eventually(GENEROUS_TIMEOUT, "the pod runs", || {
        kubernetes.get("/api/v1/namespaces/default/pods/store-0")["status"]["phase"] == "Running"
    });
}

/// Uses the manual's command and the shipped timers, in a cluster without a `StorageClass`.
#[test]
#[ignore = "tier: full"]
fn preset_protects_a_stock_cluster() {
    HostNamespaces::run_test(
        3,
        "operations::helm::kubeadm::preset_protects_a_stock_cluster",
        |hosts| {
            let machines = Machines::boot_for_containers(hosts);
            let cluster = KubeadmCluster::start(&machines, 1);
            let install = documented_code_blocks("helm install quorate").remove(0);
            let refused = String::from_utf8(cluster.terminal.try_run(&install).stderr).unwrap();
            assert!(refused.contains("No node has the label"), "{refused}");
            cluster.mark_control_planes();
            let refused = cluster.terminal.try_run(&install.replace("kubeadm", "talos")).stderr;
            assert!(String::from_utf8_lossy(&refused).contains("Try preset=kubeadm"));
            start_stateful_pod(&cluster.kubernetes, "n3");
            cluster.terminal.run(&install);
            cluster.await_server();

            let (backup, _) = cluster.await_run("etcd-backup", "succeeded");
            let kept =
                format!("/var/lib/quorate-quorate/quorate/backups/local/kept/local/{backup}.db");
            machines.shell().run(1, &format!("etcdutl snapshot status {kept}"));
            eventually(GENEROUS_TIMEOUT, "the agents run", || {
                cluster
                    .kubernetes
                    .get("/apis/apps/v1/namespaces/quorate-agent/daemonsets/quorate-agent")["status"]
                    ["numberReady"]
                    == 3
            });
            let commands = documented_code_blocks("helm test").remove(0);
            let report = cluster.terminal.run(&format!(
                "{} & trap 'kill $!' EXIT
                 for _ in $(seq 100); do quorate clusters --token-file oncall-token && exit; sleep 0.3; done; false",
                commands.trim()
            ));
            assert!(
                report.contains("etcd lists m1")
                    && report.contains("reachable through its agent pod"),
                "{report}"
            );

            cluster.etcd.fragment_database("m1", 220);
            let (bloated, _) = cluster.etcd.database_bytes("m1");
            machines.power_switch(3).switch_off();
            let (request, _) = cluster.await_run("etcd-defragment", "awaiting_approval");
            cluster.cli(&format!("approve {request} --reason reviewed"));
            cluster.await_run("etcd-defragment", "succeeded");
            assert!(cluster.etcd.database_bytes("m1").0 < bloated / 10 * 7);
            let (_, page) = cluster.await_run("node-release", "awaiting_approval");
            assert!(page.contains("n3") && page.contains("default/store-0"), "{page}");
            let sizes = machines
                .shell()
                .run(1, "ps -eo rss,args | grep '[q]uorate serve\\|[e]xe pod' | cut -c -60");
            add_summary_note(&format!(
                "the pod's processes, in KiB: {}",
                sizes.replace('\n', "; ")
            ));

            // The journal outlasts the release.
            cluster.terminal.run("kubectl delete node n3; kubectl delete pods -A --field-selector spec.nodeName=n3 --force 2>&1
 helm uninstall quorate --namespace quorate --wait");
            cluster.terminal.run(&install);
            cluster.await_server();
            assert_eq!(cluster.await_run("etcd-backup", "succeeded").0, backup);
        },
    );
}

/// The stack is only its Alertmanager object, in a namespace that the chart must look up.
fn check_monitoring_is_found(cluster: &KubeadmCluster<'_>) {
    let (terminal, connect) =
        (&cluster.terminal, documented_code_blocks("helm upgrade quorate").remove(0));
    let refused = String::from_utf8(terminal.try_run(&connect).stderr).unwrap();
    assert!(refused.contains("No Alertmanager belongs to"), "{refused}");
    terminal.run(&format!(
        "kubectl create namespace obs; kubectl create -f '{}'",
        LabTools::path("MONITORING_CRDS").display()
    ));
    cluster.kubernetes.install_empty_crd("monitoring.coreos.com/v1", "Alertmanager");
    let metadata = json!({"name": "main", "labels": {"release": "kube-prometheus-stack"}});
    let object = json!({"apiVersion": "monitoring.coreos.com/v1", "kind": "Alertmanager", "metadata": metadata, "spec": {}});
    eventually(GENEROUS_TIMEOUT, "the Alertmanager is created", || {
        cluster.kubernetes.try_create_object(
            "/apis/monitoring.coreos.com/v1/namespaces/obs/alertmanagers",
            &object,
        ) == 201
    });
    eventually(GENEROUS_TIMEOUT, "the upgrade succeeds", || {
        terminal.try_run(&connect).status.success()
    });
    let config = terminal
        .run("kubectl --namespace quorate get configmap,servicemonitor,prometheusrule -o yaml");
    assert!(
        config.contains("alertmanager-operated.obs.svc") && config.contains("name: supplement")
    );
}

#[test]
#[ignore = "tier: full"]
fn upgrade_to_preset_keeps_journal_and_tokens() {
    HostNamespaces::run_test(
        1,
        "operations::helm::kubeadm::upgrade_to_preset_keeps_journal_and_tokens",
        |hosts| {
            let machines = Machines::boot_for_containers(hosts);
            let cluster = KubeadmCluster::start(&machines, 1);
            let (terminal, kubernetes) = (&cluster.terminal, &cluster.kubernetes);
            machines.shell().run(1, "install -d -o 65532 -g 65532 -m 700 /var/lib/volume");
            let spec = json!({"capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/var/lib/volume"}});
            kubernetes.create_object(
                "/api/v1/persistentvolumes",
                &json!({"metadata": {"name": "v"}, "spec": spec}),
            );
            let flags =
                "--namespace quorate --set image.repository=registry.example/quorate,image.tag=1";
            terminal.run(&format!(
            "helm install quorate {RELEASED_CHART} {flags} --create-namespace --set cluster.mode=propose"
        ));
            let token = cluster.await_server();

            // A drain of the server's own node leaves the server running.
            let pod = kubernetes.get(SERVER_POD)["metadata"]["uid"].take();
            eventually(GENEROUS_TIMEOUT, "the drain starts", || {
                terminal
                    .try_run(
                        &cluster
                            .cli_line("run node-drain --cluster local --set node=m1 --reason test"),
                    )
                    .status
                    .success()
            });
            let (drain, page) = cluster.await_run("node-drain", "awaiting_approval");
            cluster.cli(&format!("approve {drain} --reason reviewed"));
            cluster.await_run("node-drain", "succeeded");
            assert_eq!(kubernetes.get(SERVER_POD)["metadata"]["uid"], pod);
            assert!(page.contains("own pod quorate/quorate-0"), "{page}");
            terminal.run("kubectl uncordon m1");

            cluster.mark_control_planes();
            let upgrade =
                format!("helm upgrade quorate deploy/helm/quorate {flags} --set preset=kubeadm");
            terminal.try_run(
                "kubectl label namespace quorate pod-security.kubernetes.io/enforce=restricted",
            );
            let refused = String::from_utf8(terminal.try_run(&upgrade).stderr).unwrap();
            terminal.run(
                &refused[refused.find("kubectl label").expect(&refused)..]
                    .lines()
                    .next()
                    .map(str::to_owned)
                    .unwrap(),
            );
            terminal.run(&upgrade);
            eventually(GENEROUS_TIMEOUT, "the pod is replaced", || {
                kubernetes.get(SERVER_POD)["metadata"]["uid"] != pod
            });
            assert_eq!(cluster.await_server(), token);
            assert_eq!(cluster.await_run("node-drain", "succeeded").0, drain);
            let (backup, _) = cluster.await_run("etcd-backup", "succeeded");
            machines
                .shell()
                .run(1, &format!("test -s /var/lib/volume/backups/local/kept/local/{backup}.db"));
            terminal.run("kubectl --namespace quorate exec quorate-0 -- quorate clusters local");
            check_monitoring_is_found(&cluster);
        },
    );
}

//! The chart repairs a member through its agent, on three control plane nodes and with the shipped timers.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use super::cluster::{KubeadmCluster, MANIFEST, SERVER_POD, SHIPPED_TIMERS};
use crate::harness::{GENEROUS_TIMEOUT, HostNamespaces, Machines, eventually};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// etcd repairs a torn last record by itself, so this damages one that other records follow.
const TEAR_WAL: &str = "cd /var/lib/etcd/member/wal && printf 'torn%.0s' $(seq 64) | dd of=$(ls *.wal | tail -n 1) bs=1 seek=4096 conv=notrunc";

fn run_test(name: &str, flags: &str, body: impl FnOnce(&KubeadmCluster<'_>, &Machines<'_>)) {
    HostNamespaces::run_test(3, &format!("operations::helm::kubeadm::members::{name}"), |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        body(&KubeadmCluster::with_repairable_members(&machines, flags), &machines);
    });
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Creates objects through the API during `repair`. Afterwards every member must have each one that was acknowledged.
fn assert_no_write_is_lost(cluster: &KubeadmCluster<'_>, repair: impl FnOnce()) {
    let (is_over, kubernetes) = (AtomicBool::new(false), &cluster.kubernetes);
    let acknowledged: Vec<String> = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let names = (0..).take_while(|_| !is_over.load(Ordering::SeqCst));
            let created = names.map(|n| format!("write-{n}")).filter(|name| {
                thread::sleep(Duration::from_millis(250));
                kubernetes.try_create_object(CONFIG_MAPS, &json!({"metadata": {"name": name}}))
                    == 201
            });
            created.collect()
        });
        let stop = SetOnDrop(&is_over);
        repair();
        drop(stop);
        writer.join().unwrap()
    });
    assert!(acknowledged.len() > 100, "{} writes", acknowledged.len());
    for member in cluster.etcd.member_names() {
        eventually(GENEROUS_TIMEOUT, &format!("{member} has every write"), || {
            let keys =
                cluster.etcd.keys(member, "/registry/configmaps/default/").unwrap_or_default();
            acknowledged
                .iter()
                .all(|name| keys.contains(&format!("/registry/configmaps/default/{name}")))
        });
    }
}

fn member_id(cluster: &KubeadmCluster<'_>, name: &str) -> u64 {
    cluster.etcd.member_list("m3").unwrap().iter().find(|it| it.name == name).unwrap().id
}

fn can_exec_in_agent(cluster: &KubeadmCluster<'_>, node: &str) -> bool {
    let exec = format!(
        "pod=$(kubectl -n quorate-agent get pods --field-selector spec.nodeName={node} -o name)
         timeout 60 kubectl -n quorate-agent exec $pod -- quorate version"
    );
    cluster.terminal.try_run(&exec).status.success()
}

fn await_ready_node(cluster: &KubeadmCluster<'_>, node: &str, status: &str) {
    eventually(SHIPPED_TIMERS, &format!("the readiness of {node} is {status}"), || {
        cluster.kubernetes.node_ready_status(node) == status
    });
}

#[test]
#[ignore = "tier: full"]
fn damaged_wal_is_replaced_after_approval() {
    run_test("damaged_wal_is_replaced_after_approval", "", |cluster, machines| {
        let report = cluster.terminal.run("helm test quorate --namespace quorate --logs");
        assert!(report.contains("from the member's image"), "{report}");
        let (shell, old_id) = (machines.shell(), member_id(cluster, "m2"));
        let manifest = shell.run(2, &format!("cat {MANIFEST}"));
        assert_no_write_is_lost(cluster, || {
            cluster.break_member(2, TEAR_WAL);
            await_ready_node(cluster, "m2", "Unknown");
            assert!(can_exec_in_agent(cluster, "m3") && !can_exec_in_agent(cluster, "m2"));

            cluster.await_run("etcd-start-members", "awaiting_approval");
            eventually(SHIPPED_TIMERS, "a replacement is proposed", || {
                cluster.approve_requests(&["etcd-start-members"]);
                cluster.runs().iter().any(|run| run["playbook"] == "etcd-replace-member")
            });
            let (run, page) = cluster.await_run("etcd-replace-member", "awaiting_approval");
            assert!(page.contains("m2"), "{page}");
            assert_eq!(member_id(cluster, "m2"), old_id);
            cluster.approve_requests(&["etcd-replace-member"]);
            cluster.await_run("etcd-replace-member", "succeeded");
            shell.run(2, &format!("grep -rq torntorn /var/lib/etcd/.quorate/{run}/old"));
        });
        assert!(cluster.has_three_voters() && member_id(cluster, "m2") != old_id);
        assert_eq!(shell.run(2, &format!("cat {MANIFEST}")), manifest);
        await_ready_node(cluster, "m2", "True");
        cluster.cli("doctor");
    });
}

/// kubeadm's first member bootstraps an empty cluster when it loses its data. The server's own API server is down too.
#[test]
#[ignore = "tier: full"]
fn own_member_is_replaced_without_the_api() {
    run_test("own_member_is_replaced_without_the_api", "", |cluster, machines| {
        // A new leader would simply send an emptied member the whole log. SIGTERM hands over the leadership.
        if cluster.etcd.wait_leader() == "m1" {
            machines.shell().run(1, "pkill -x etcd; pidwait -x etcd; true");
            eventually(GENEROUS_TIMEOUT, "m1 is back", || cluster.has_three_voters());
        }
        let (old_id, pod) = (member_id(cluster, "m1"), cluster.kubernetes.get(SERVER_POD));
        assert_no_write_is_lost(cluster, || {
            cluster.break_member(1, "rm -r /var/lib/etcd/member");
            cluster.await_run("etcd-replace-member", "awaiting_approval");
            cluster.approve_requests(&["etcd-replace-member"]);
            cluster.await_run("etcd-replace-member", "succeeded");
        });
        assert!(cluster.has_three_voters() && member_id(cluster, "m1") != old_id);
        await_ready_node(cluster, "m1", "True");
        assert_eq!(cluster.kubernetes.get(SERVER_POD)["metadata"]["uid"], pod["metadata"]["uid"]);

        // A lost majority is still left to an operator.
        for n in [2, 3] {
            machines.shell().run(
                n,
                &format!("mv {MANIFEST} /opt; pidwait -x etcd; rm -r /var/lib/etcd/member"),
            );
        }
        let (_, page) = cluster.await_run("etcd-save-survivor", "succeeded");
        assert!(page.contains("on the quorate server"), "{page}");
        let rebuild = cluster.cli_line("run etcd-rebuild-hosts --cluster local --reason test");
        let refusal = String::from_utf8(cluster.terminal.try_run(&rebuild).stderr).unwrap();
        assert!(refusal.contains("lacks"), "{refusal}");
    });
}

/// `auto` mode is not enough to run these repairs unattended. The API server of the corrupt member hangs during its
/// replacement, and with it the kubelet.
#[test]
#[ignore = "tier: full"]
fn only_a_policy_repairs_unattended() {
    let flags = r#"--set cluster.mode=auto --set-json 'cluster.policy=[{"playbooks": ["etcd-replace-corrupt-member"], "mode": "auto"}]'"#;
    run_test("only_a_policy_repairs_unattended", flags, |cluster, machines| {
        let (etcd, shell) = (&cluster.etcd, machines.shell());
        let await_value = |value: &str| {
            eventually(GENEROUS_TIMEOUT, &format!("m2 serves {value}"), || {
                etcd.get_serializable("m2", "marker").as_deref() == Some(value)
            });
        };
        etcd.put("m1", "marker", "GOOD-VALUE").unwrap();
        await_value("GOOD-VALUE");
        // SIGTERM makes etcd commit its database, so that the WAL does not restore the value.
        shell.run(
            2,
            "pkill -STOP -x kubelet; pkill -x etcd; pidwait -x etcd
             LC_ALL=C sed -i s/GOOD-VALUE/EVIL-VALUE/g /var/lib/etcd/member/snap/db; pkill -CONT -x kubelet",
        );
        await_value("EVIL-VALUE");
        let old_id = member_id(cluster, "m2");
        etcd.raise_corrupt_alarm("m2");
        eventually(SHIPPED_TIMERS, "the new m2 has started", || {
            let mut members = etcd.member_list("m3").into_iter().flatten();
            members.any(|it| it.name == "m2" && it.id != old_id)
        });
        // Its liveness probe would have ended the API server by now.
        shell.run(2, "systemctl kill --signal KILL kube-apiserver");
        let (run, _) = cluster.await_run("etcd-replace-corrupt-member", "succeeded");
        await_value("GOOD-VALUE");
        assert!(cluster.has_three_voters() && etcd.alarm_count("m1") == 0);
        shell.run(2, &format!("grep -rq EVIL-VALUE /var/lib/etcd/.quorate/{run}/old"));

        // Without its liveness probe, the kubelet leaves a hung member alone.
        let before = etcd.pid("m2");
        shell.run(2, &format!("sed -i 's/failureThreshold: .*/failureThreshold: 999/' {MANIFEST}"));
        eventually(GENEROUS_TIMEOUT, "m2 is back", || {
            etcd.pid("m2") != before && cluster.has_three_voters()
        });
        let (hung, id) = (etcd.pid("m2"), member_id(cluster, "m2"));
        etcd.pause("m2");
        cluster.await_run("etcd-restart-member", "awaiting_approval");
        assert_eq!(etcd.pid("m2"), hung);
        cluster.approve_requests(&["etcd-restart-member"]);
        cluster.await_run("etcd-restart-member", "succeeded");
        assert!(
            cluster.has_three_voters() && etcd.pid("m2") != hung && member_id(cluster, "m2") == id
        );
    });
}

//! Disks of real machines that take no write.

use serde_json::{Value, json};

use crate::{
    harness::{GENEROUS, Hosts, Layout, Machines, Unit, eventually},
    members::{alert, await_joined, patient},
    story::{CLUSTER, attest, await_run, await_seen, await_verdict, cli, runs},
};

/// First the disk of its backups, which a stop does not need. Then that of its data: taken out of the cluster it
/// could not join again. At last it has a new one, which is root's.
/// Rows: E6, E15.
#[test]
fn a_member_is_stopped_without_backups_and_replaced_only_on_a_disk_that_takes_writes() {
    let test =
        "disks::a_member_is_stopped_without_backups_and_replaced_only_on_a_disk_that_takes_writes";
    Hosts::with(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd = Layout::of(3).by_systemd(Unit::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let soon =
            |text: &str| text.replace("initial: 1m", "initial: 5s").replace("{max: 3,", "{max: 9,");
        let setup = patient(&etcd).on_machines(&etcd, &machines).edit_rules("responses", soon);
        let stop = json!({
            "apiVersion": "quorate/v1", "kind": "Playbook",
            "metadata": {"name": "stop", "description": "Stop m3."},
            "spec": {"destroys": "nothing", "steps": [{"name": "ask", "approve": {"show": ["commands"]}},
                {"name": "stop", "host.service.stop": {"member": "m3"},
                "undo": [{"host.service.start": {"member": "m3"}}]}]},
        });
        std::fs::write(setup.dir().join("rules/playbooks/stop.yaml"), stop.to_string()).unwrap();
        let quorate = setup.start();
        await_seen(&quorate, revision);
        let (shell, data) = (machines.shell(), etcd.member("m3").data.display());
        eventually(GENEROUS, "h3 was examined", || {
            shell.ask(3, "ls /var/backups/etcd/.locks/lab/m3").is_ok()
        });
        shell.run(3, "mount --bind -o ro /var/backups/etcd /var/backups/etcd");
        cli(&quorate, &["run", "stop", "--cluster", CLUSTER, "--reason", "its disk is changed"]);
        await_run(&quorate, &["succeeded"]);
        assert_eq!(etcd.pid("m3"), None);

        shell.run(
            3,
            &format!("umount /var/backups/etcd && mount -t tmpfs -o ro,mode=755 new {data}"),
        );
        await_verdict(&quorate, "degraded");
        attest(&quorate, &["m3"]);
        let listed = etcd.member_list("m1");
        alert(&quorate);
        eventually(GENEROUS, "a repair begins", || runs(&quorate).len() > 1);
        let run = await_run(&quorate, &["failed"]);
        assert!(run["failure"].to_string().contains("read-only file system"), "{run:#}");
        assert_eq!((&run["past_return"], etcd.member_list("m1")), (&Value::Null, listed));
        shell.run(3, &format!("mount -o remount,rw,size=8m {data}"));
        eventually(GENEROUS, "it is too small", || {
            runs(&quorate).iter().any(|run| run["failure"].to_string().contains("8 MB free"))
        });
        shell.run(3, &format!("mount -o remount,size=400m {data}"));
        await_joined(&etcd, &quorate);
    });
}

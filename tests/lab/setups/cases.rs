//! The faults that more than one set-up must withstand.

use std::{fs, path::Path, process::Command};

use super::operator::Operator;
use crate::{
    deployment::text_of,
    harness::{LabEtcd, LabTools, repo_path},
    monitoring::own_alerts::FakeMonitoredApp,
};

/// The prefix and the number of the keys that every case starts with.
pub(super) const DATA: &str = "order-";
pub(super) const KEYS: u32 = 200;
/// More than the default retention keeps.
const MANY_BACKUPS: usize = 9;

/// Writes the data, and waits for the first scheduled backup and for a manual one that holds the data.
pub(super) fn start_with_backed_up_data(operator: &Operator<'_>) {
    operator.await_run("etcd-backup", "succeeded");
    operator.await_healthy_at(operator.site.etcd().put_many("m1", DATA, KEYS));
    assert_eq!(operator.back_up(), "succeeded");
    assert!(!operator.snapshots_with(DATA, KEYS).is_empty());
}

/// Without host access, quorate warns of a dead member, pages when a second one dies, and saves the survivor's data. The
/// same outage later pages again.
pub(super) fn members_lost_twice_without_host_access(operator: &Operator<'_>) {
    let etcd = operator.site.etcd();
    etcd.kill9("m3");
    let page = operator.await_page("warning");
    assert!(page.summary.contains("etcd member m3"), "{page:?}");
    for prefix in ["first-", "second-"] {
        etcd.wait_leader();
        etcd.put_many("m1", prefix, 20);
        for name in ["m2", "m3"].into_iter().filter(|name| etcd.pid(name).is_some()) {
            etcd.kill9(name);
        }
        let page = operator.await_page("critical");
        assert!(page.summary.contains(operator.site.cluster()), "{page:?}");
        if prefix == "second-" {
            // The first outage has started a cooldown, so quorate only advises the snapshot.
            operator.follow_advice("run");
        }
        operator.await_that("the survivor's data is saved", || {
            !operator.snapshots_with(prefix, 20).is_empty()
        });
        for name in ["m2", "m3"] {
            etcd.start(name);
        }
        operator.await_pages_resolved();
        operator.await_keys_on_all_members(prefix, 20);
    }
    operator.await_keys_on_all_members(DATA, KEYS);
    assert_eq!(operator.list("losses").len(), 0);
}

/// Every member comes back empty, and clients write past the old revision.
pub(super) fn restart_with_empty_data(operator: &Operator<'_>) {
    let etcd = operator.site.etcd();
    let revision = etcd.status("m1").unwrap().revision;
    etcd.member_names().for_each(|name| etcd.kill9(name));
    etcd.member_names().for_each(|name| etcd.wipe(name));
    etcd.start_all_as_new_cluster();
    let later = etcd.put_many("m1", "empty-", u32::try_from(revision).unwrap() + 100);
    let page = operator.await_some("a page is open", || operator.site.open_pages().pop());

    operator.follow_advice("accept-history");
    operator.await_healthy_at(later);
    let losses = operator.list("losses");
    assert_eq!(losses.len(), 1);
    let advice = operator.paste(&format!("quorate why {}", text_of(&losses[0]["id"])));
    let advice = advice.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        advice.contains(&format!("history, which had reached revision {revision},")),
        "{advice}"
    );
    let of_loss = operator.await_some("the loss is on the page", || {
        operator.site.open_pages().into_iter().find(|it| it.summary.contains("Possible data loss"))
    });
    assert_eq!(of_loss.key, page.key);
    operator.follow_advice("ack");
    operator.await_pages_resolved();
    for _ in 0..MANY_BACKUPS {
        assert_eq!(operator.back_up(), "succeeded");
    }
    assert!(!operator.snapshots_with(DATA, KEYS).is_empty(), "the real data has no backup left");
}

/// The arguments of `etcdutl` that restore a member from `snapshot`, with the cluster's usual token.
pub(super) fn restore_arguments(etcd: &LabEtcd, name: &str, snapshot: &Path) -> String {
    let peers: Vec<_> =
        etcd.members().iter().map(|it| format!("{}={}", it.name, it.peer)).collect();
    let member = etcd.member(name);
    format!(
        "snapshot restore {} --name {name} --data-dir {} --initial-cluster {} \
         --initial-cluster-token lab --initial-advertise-peer-urls {}",
        snapshot.display(),
        member.data.display(),
        peers.join(","),
        member.peer,
    )
}

/// An operator stops all members, restores them from quorate's backup and starts them, without telling quorate.
pub(super) fn manual_restore_without_host_access(operator: &Operator<'_>) {
    let etcd = operator.site.etcd();
    let snapshot = operator.snapshots_with(DATA, KEYS).remove(0);
    operator.await_healthy_at(etcd.put_many("m1", "mistake-", 50));
    etcd.member_names().for_each(|name| etcd.stop(name));
    for name in etcd.member_names() {
        etcd.wipe(name);
        let arguments = restore_arguments(etcd, name, &snapshot);
        run(Command::new(&LabTools::find().etcdutl).args(arguments.split_whitespace()));
    }
    etcd.start_all();
    accept_manual_restore(operator);
}

/// Clients write to the restored cluster, and the operator accepts it.
pub(super) fn accept_manual_restore(operator: &Operator<'_>) {
    let etcd = operator.site.etcd();
    etcd.wait_leader();
    let revision = etcd.put_many("m1", "later-", 100);
    operator.await_some("a page is open", || operator.site.open_pages().pop());
    operator.follow_advice("accept-history");
    operator.await_healthy_at(revision);
    operator.follow_advice("ack");
    operator.await_pages_resolved();
    for (prefix, count) in [(DATA, KEYS), ("mistake-", 0), ("later-", 100)] {
        operator.await_keys_on_all_members(prefix, count);
    }
    assert_eq!(operator.back_up(), "succeeded");
    assert!(!operator.snapshots_with("later-", 100).is_empty());
}

/// The volume of the server's backups fills up, and is then enlarged. The test needs its own mount namespace.
pub(super) fn backup_volume_fills_up(operator: &Operator<'_>) {
    let dir = operator.site.backup_dirs().remove(0);
    let _volume = TmpfsOver::mount(&dir);
    fs::write(dir.join("filler"), vec![1; 64 << 20]).unwrap_err();
    operator.await_healthy_at(operator.site.etcd().put_many("m1", "later-", 20));
    for _ in 0..MANY_BACKUPS {
        assert_eq!(operator.back_up(), "failed");
    }
    assert!(!operator.snapshots_with(DATA, KEYS).is_empty(), "the newest backup is gone");
    operator.await_page("warning");

    run(Command::new("mount").args(["-o", "remount,size=4g"]).arg(&dir));
    assert_eq!(operator.back_up(), "succeeded");
    assert!(!operator.snapshots_with("later-", 20).is_empty());
    operator.await_pages_resolved();
}

/// An application with a long queue, and the shipped example that responds to its alert.
pub(super) fn backlogged_app() -> (FakeMonitoredApp, String) {
    let app = FakeMonitoredApp::start("queue_depth{queue=\"orders\"} 5000\n".to_owned());
    let rules = fs::read_to_string(repo_path("deploy/examples/own-alerts/http-call.yaml")).unwrap();
    let rules = rules.replace("https://jobs.example.com", &app.url);
    (app, rules)
}

/// The alert of `backlogged_app` pages, and its playbook runs once, after approval.
pub(super) fn own_alert_runs_playbook(operator: &Operator<'_>, app: &FakeMonitoredApp) {
    operator.await_run("add-worker", "awaiting_approval");
    operator.await_page("warning");
    assert_eq!(app.calls.try_iter().count(), 0);
    operator.follow_advice("approve");
    operator.await_that("the application is called", || {
        app.calls.try_iter().any(|(path, _)| path == "/queues/orders/workers")
    });
}

/// A volume of 48 MiB that takes over the content of a folder.
struct TmpfsOver<'p>(&'p Path);

impl<'p> TmpfsOver<'p> {
    fn mount(dir: &'p Path) -> Self {
        let script = r#"mv "$0" "$0.old" && mkdir "$0" && mount -t tmpfs -o size=48m tmpfs "$0" && cp -a "$0.old/." "$0""#;
        run(Command::new("sh").args(["-c", script]).arg(dir));
        Self(dir)
    }
}

impl Drop for TmpfsOver<'_> {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.0).status());
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

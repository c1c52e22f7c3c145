//! Tests the actions' displayed commands, and their probes, which check whether an interrupted call took effect. A
//! probe may report "not done" only on positive evidence.

use std::{fs, path::Path, sync::Arc, time::Duration};

use super::{
    cluster::create_target,
    dispatch::action::ActionContext,
    host::storage::lock,
    testing::{
        ProbedKind::{self, Done, NotDone, Unknown},
        missing_tools, mk_call, mk_cluster,
    },
};
use quorate_domain::{rules::expr::Value, run::listing::ListedCommand};

/// A change to a member's files. A test applies it before or after it records the state that precedes an action.
type MemberFilesChange = fn(&Path);

fn change_nothing(_: &Path) {}

fn report_member_running(dir: &Path) {
    fs::write(dir.join("status"), format!("echo {}", std::process::id())).unwrap();
}

fn make_status_fail(dir: &Path) {
    fs::write(dir.join("status"), "exit 1").unwrap();
}

fn write_to_wal(dir: &Path) {
    fs::write(dir.join("m1/data/member/wal/0.wal"), "more").unwrap();
}

/// The member ran, wrote and exited, by itself or with its host.
fn simulate_run_and_exit(dir: &Path) {
    fs::write(dir.join("m1/data/member/wal/1.tmp"), "room").unwrap();
}

fn make_wal_unreadable(dir: &Path) {
    fs::create_dir(dir.join("m1/data/member/wal/9.wal")).unwrap();
}

fn make_wal_readable(dir: &Path) {
    fs::remove_dir(dir.join("m1/data/member/wal/9.wal")).unwrap();
}

fn unmount_data_dir(dir: &Path) {
    fs::rename(dir.join("m1/data"), dir.join("m1/elsewhere")).unwrap();
    fs::create_dir(dir.join("m1/data")).unwrap();
}

fn quarantine_member_dir(dir: &Path) {
    let old = dir.join(format!("m1/data/.quorate/{}/old", mk_call("", &[]).run));
    fs::create_dir_all(&old).unwrap();
    fs::rename(dir.join("m1/data/member"), old.join("member")).unwrap();
}

fn restore_member_dir(dir: &Path) {
    let old = dir.join(format!("m1/data/.quorate/{}/old", mk_call("", &[]).run));
    fs::rename(old.join("member"), dir.join("m1/data/member")).unwrap();
}

fn recreate_member_dir(dir: &Path) {
    fs::create_dir_all(dir.join("m1/data/member/wal")).unwrap();
}

fn quarantine_and_recreate_member_dir(dir: &Path) {
    quarantine_member_dir(dir);
    recreate_member_dir(dir);
}

fn wipe_data_for_join(dir: &Path) {
    fs::remove_dir_all(dir.join("m1/data/member")).unwrap();
    fs::create_dir_all(dir.join("m1/data/.quorate")).unwrap();
    fs::write(dir.join("m1/data/.quorate/args"), "--initial-cluster-state=existing\n").unwrap();
}

/// Covers requirements E22, E23, E2 (tests/README.md).
#[tokio::test]
async fn probe_needs_evidence_for_not_done() {
    let rows: &[(&str, MemberFilesChange, MemberFilesChange, ProbedKind)] = &[
        // Each row has an action, a change made before the action's initial state is recorded, a change made after
        // that, and the expected answer to whether the action took effect.
        ("host.service.start", change_nothing, report_member_running, Done),
        ("host.service.start", change_nothing, change_nothing, NotDone),
        ("host.service.start", change_nothing, write_to_wal, Unknown),
        ("host.service.start", change_nothing, simulate_run_and_exit, Unknown),
        ("host.service.start", change_nothing, unmount_data_dir, Unknown),
        ("host.service.start", change_nothing, make_status_fail, Unknown),
        ("host.service.start", make_wal_unreadable, change_nothing, Unknown),
        ("host.service.start", make_wal_unreadable, make_wal_readable, Unknown),
        ("host.service.start", wipe_data_for_join, change_nothing, NotDone),
        ("host.service.start", wipe_data_for_join, unmount_data_dir, Unknown),
        ("host.service.start", wipe_data_for_join, recreate_member_dir, NotDone),
        ("host.service.start", quarantine_member_dir, change_nothing, Unknown),
        ("host.service.stop", report_member_running, make_status_fail, Unknown),
        ("host.service.stop", report_member_running, report_member_running, NotDone),
        ("host.service.stop", change_nothing, change_nothing, Done),
        ("etcd.data_out", change_nothing, change_nothing, NotDone),
        ("etcd.data_out", change_nothing, quarantine_member_dir, Done),
        ("etcd.data_out", change_nothing, quarantine_and_recreate_member_dir, Unknown),
        ("etcd.data_out", change_nothing, unmount_data_dir, Unknown),
        ("etcd.data_out", wipe_data_for_join, change_nothing, Done),
        ("etcd.data_in", quarantine_member_dir, change_nothing, NotDone),
        ("etcd.data_in", quarantine_member_dir, restore_member_dir, Done),
        ("etcd.data_in", quarantine_member_dir, unmount_data_dir, Unknown),
        ("etcd.data_in", quarantine_member_dir, recreate_member_dir, Unknown),
        ("etcd.scratch_start", change_nothing, change_nothing, NotDone),
        // Actions that are safe to repeat have no probe.
        ("etcd.restore", change_nothing, change_nothing, Unknown),
        ("host.service.mask", change_nothing, change_nothing, Unknown),
    ];
    for (row, (action, first, then, expected)) in rows.iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        fs::create_dir_all(dir.path().join("m1/data/member/wal")).unwrap();
        fs::write(dir.path().join("m1/data/member/wal/0.wal"), "first").unwrap();
        fs::write(dir.path().join("status"), "true").unwrap();
        let target = create_target(Arc::new(cluster));
        let place = Value::str("old");
        let args = [("member", Value::str("m1")), ("to", place.clone()), ("from", place)];
        let call = mk_call(action, &args);
        first(dir.path());
        let before = target.before(&call).await.unwrap();
        then(dir.path());
        let probed = target.probe(&call, &before).await;
        assert_eq!(ProbedKind::of(&probed), *expected, "row {row}, {action}: {probed:?}");
    }
}

/// Checks the exact commands that an approver sees.
#[test]
fn actions_show_equivalent_commands() {
    let mut cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
    cluster.etcd.members[0].commands_mut().mask = Some(vec!["mask".into(), "m1".into()]);
    cluster.etcd.members[1].wal_dir = Some("/log/m2".into());
    let target = create_target(Arc::new(cluster));
    let told = |action: &str, args: &[(&str, &str)]| {
        let args: Vec<_> = args.iter().map(|(name, value)| (*name, Value::str(*value))).collect();
        let commands = target.commands(&mk_call(action, &args));
        commands.iter().flat_map(ListedCommand::lines).collect::<Vec<_>>().join(" && ")
    };
    let run = mk_call("", &[]).run;
    let m1 = ("member", "m1");
    let beside = format!("/x/m1/data/.quorate/{run}");
    let rows = [
        ("host.file.free_space", vec![m1], String::new()),
        ("host.service.start", vec![m1], "sh /x/start m1 [with any argument overrides]".into()),
        ("host.service.stop", vec![m1], "sh /x/stop m1".into()),
        ("host.service.mask", vec![m1], "mask m1".into()),
        ("host.service.reset_args", vec![m1], "rm /x/m1/data/.quorate/args".into()),
        ("host.service.stop", vec![("member", "<m>")], "host.service.stop <m>".into()),
        (
            "etcd.data_out",
            vec![m1, ("to", "old")],
            format!("mv /x/m1/data/member {beside}/old/member"),
        ),
        (
            "etcd.data_in",
            vec![m1, ("from", "new")],
            format!("mv {beside}/new/member /x/m1/data/member"),
        ),
        (
            "etcd.data_out",
            vec![("member", "m2"), ("to", "old")],
            format!(
                "mv /x/m2/data/member /x/m2/data/.quorate/{run}/old/member && mv /log/m2 /log/.quorate/{run}/old/m2"
            ),
        ),
        (
            "etcd.data_copy",
            vec![m1, ("to", "backup")],
            format!("cp -a /x/m1/data /x/backups/{run}/m1/backup/data"),
        ),
        (
            "etcd.snapshot",
            vec![m1],
            format!(
                "etcdctl --endpoints http://127.0.0.1:1 snapshot save /x/backups/{run}/m1/snapshot.db"
            ),
        ),
        (
            "etcd.scratch_start",
            vec![m1],
            format!(
                "unshare --net /nowhere/etcd --force-new-cluster --data-dir=/x/backups/{run}/m1/scratch/data"
            ),
        ),
        ("etcd.scratch_stop", vec![m1], format!("rm -r /x/backups/{run}/m1/scratch")),
        (
            "etcd.member_add_learner",
            vec![m1],
            "etcdctl member add m1 --learner --peer-urls=http://127.0.0.1:2".into(),
        ),
        ("etcd.member_promote", vec![("id", "<id>")], "etcdctl member promote <id>".into()),
        ("etcd.member_remove", vec![("id", "a1")], "etcdctl member remove a1".into()),
    ];
    for (action, args, expected) in rows {
        assert_eq!(told(action, &args), expected, "{action}");
    }
    let restore = told("etcd.restore", &[m1, ("snapshot", "s")]);
    assert!(restore.starts_with("/nowhere/etcdutl snapshot restore "), "{restore}");
    assert!(restore.contains(&format!("--data-dir={beside}/new")), "{restore}");
}

/// A start command that outlived quorate may still start the member. The check of whether the start took effect must
/// therefore wait until that command releases its lock.
/// Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn probe_waits_for_earlier_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Arc::new(mk_cluster(dir.path(), &[1, 2, 3], missing_tools()));
    fs::create_dir_all(dir.path().join("m1/data/member/wal")).unwrap();
    fs::write(dir.path().join("m1/data/member/wal/0.wal"), "first").unwrap();
    fs::write(dir.path().join("status"), "true").unwrap();
    let call = mk_call("host.service.start", &[("member", Value::str("m1"))]);
    let places = ActionContext { cluster: &cluster, call: &call }.data_paths().unwrap();
    let target = create_target(cluster.clone());
    let before = target.before(&call).await.unwrap();
    let earlier = lock::acquire(places.lock_file(), Duration::ZERO).await.unwrap();
    let brief = Duration::from_secs(1);
    let waits = tokio::time::timeout(brief, target.probe(&call, &before)).await;
    assert!(waits.is_err(), "{waits:?}");
    write_to_wal(dir.path());
    drop(earlier);
    assert_eq!(ProbedKind::of(&target.probe(&call, &before).await), Unknown);
}

//! Tests that data moves only while its member is stopped, never overwrites other data, and comes back intact.

use std::{fs, sync::Arc};

use super::*;
use crate::testing::{
    missing_tools, mk_call, mk_cluster, read_before_state, run_action_probe, run_action_with_before,
};
use quorate_domain::{inventory::Cluster, rules::action::Call};

struct DataMoveFixture {
    dir: tempfile::TempDir,
    cluster: Arc<Cluster>,
}

impl DataMoveFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("status"), "cat pid 2>/dev/null || true").unwrap();
        let cluster = Arc::new(mk_cluster(dir.path(), &[1, 2, 3], missing_tools()));
        let bench = Self { dir, cluster };
        bench.write_member_data("first");
        bench
    }

    fn write_member_data(&self, text: &str) {
        let member = self.dir.path().join("m1/data/member");
        fs::create_dir_all(member.join("wal")).unwrap();
        fs::create_dir_all(member.join("snap")).unwrap();
        fs::write(member.join("wal/0.wal"), text).unwrap();
        fs::write(member.join("snap/db"), text).unwrap();
    }

    fn wal_contents(&self) -> Option<String> {
        fs::read_to_string(self.dir.path().join("m1/data/member/wal/0.wal")).ok()
    }

    async fn run_action(
        &self,
        action: &str,
        argument: &str,
        place: &str,
    ) -> Result<CallSuccess, Failure> {
        let call = Self::build_call(action, argument, place);
        let seen = read_before_state(&self.cluster, &call).await?;
        run_action_with_before(&self.cluster, &call, &seen).await
    }

    fn build_call(action: &str, argument: &str, place: &str) -> Call {
        mk_call(action, &[("member", Value::str("m1")), (argument, Value::str(place))])
    }
}

#[tokio::test]
async fn data_moves_are_reversible_and_idempotent() {
    let bench = DataMoveFixture::new();
    let call = DataMoveFixture::build_call("etcd.data_out", "to", "old");
    let seen = read_before_state(&bench.cluster, &call).await.unwrap();
    let probed = run_action_probe(&bench.cluster, &call, &seen).await.unwrap();
    assert!(matches!(probed, InterruptedCallStatus::NotDone { .. }), "{probed:?}");
    assert!(bench.run_action("etcd.data_out", "to", "old").await.unwrap().changed);
    assert_eq!(bench.wal_contents(), None);
    assert!(
        matches!(run_action_probe(&bench.cluster, &call, &seen).await.unwrap(), InterruptedCallStatus::Done(done) if done.changed)
    );
    assert!(!bench.run_action("etcd.data_out", "to", "old").await.unwrap().changed);
    assert!(bench.run_action("etcd.data_in", "from", "old").await.unwrap().changed);
    assert_eq!(bench.wal_contents().as_deref(), Some("first"));
    assert!(!bench.run_action("etcd.data_in", "from", "old").await.unwrap().changed);
}

#[tokio::test]
async fn move_never_overwrites_data() {
    let bench = DataMoveFixture::new();
    bench.run_action("etcd.data_out", "to", "old").await.unwrap();
    bench.write_member_data("second");
    assert_eq!(
        bench.run_action("etcd.data_out", "to", "old").await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    assert_eq!(
        bench.run_action("etcd.data_in", "from", "old").await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    assert_eq!(bench.wal_contents().as_deref(), Some("second"));
    let call = DataMoveFixture::build_call("etcd.data_out", "to", "old");
    assert!(matches!(
        run_action_probe(&bench.cluster, &call, &Value::Null).await.unwrap(),
        InterruptedCallStatus::Unknown(_)
    ));
}

/// Covers requirement E6 (tests/README.md).
#[tokio::test]
async fn failed_joins_get_separate_directories() {
    let bench = DataMoveFixture::new();
    for join in ["first", "second", "third"] {
        bench.write_member_data(join);
        let call = DataMoveFixture::build_call("etcd.data_out", "to", "failed");
        let seen = read_before_state(&bench.cluster, &call).await.unwrap();
        for changed in [true, false] {
            let done = run_action_with_before(&bench.cluster, &call, &seen).await.unwrap();
            assert_eq!(done.changed, changed, "{join}");
            let probed = run_action_probe(&bench.cluster, &call, &seen).await.unwrap();
            assert!(
                matches!(&probed, InterruptedCallStatus::Done(done) if done.changed),
                "{join}: {probed:?}"
            );
        }
        assert_eq!(bench.wal_contents(), None);
    }
    let run = DataMoveFixture::build_call("etcd.data_out", "to", "failed").run;
    for (place, join) in [("failed", "first"), ("failed.2", "second"), ("failed.3", "third")] {
        let kept = format!("m1/data/.quorate/{run}/{place}/member/wal/0.wal");
        assert_eq!(fs::read_to_string(bench.dir.path().join(kept)).unwrap(), join);
    }
    bench.run_action("etcd.data_in", "from", "failed").await.unwrap();
    assert_eq!(bench.wal_contents().as_deref(), Some("third"), "the last one comes back first");
}

/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test]
async fn used_restore_is_not_moved_aside() {
    for written in [false, true] {
        let bench = DataMoveFixture::new();
        bench.run_action("etcd.data_out", "to", "new").await.unwrap();
        bench.run_action("etcd.data_in", "from", "new").await.unwrap();
        if written {
            let wal = bench.dir.path().join("m1/data/member/wal/0.wal");
            fs::write(wal, "first, and what a client wrote").unwrap();
        }
        let moved = bench.run_action("etcd.data_out", "to", "new").await;
        assert_eq!(moved.is_ok(), !written);
        assert_eq!(bench.wal_contents().is_some(), written);
        let looked = moved.err().map(|failure| failure.still_running);
        assert_ne!(looked, Some(false), "nothing more is taken back before a person has looked");
    }
}

#[tokio::test]
async fn running_member_data_is_untouched() {
    let bench = DataMoveFixture::new();
    let status = bench.dir.path().join("status");
    fs::write(&status, format!("echo {}", std::process::id())).unwrap();
    assert_eq!(
        bench.run_action("etcd.data_out", "to", "old").await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    fs::write(&status, "exit 1").unwrap();
    assert_eq!(
        bench.run_action("etcd.data_copy", "to", "backup").await.unwrap_err().kind,
        ErrorKind::Tool
    );
    fs::write(&status, "true").unwrap();
    let open = fs::File::open(bench.dir.path().join("m1/data/member/snap/db")).unwrap();
    open.lock().unwrap();
    assert_eq!(
        bench.run_action("etcd.data_out", "to", "old").await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    assert_eq!(bench.wal_contents().as_deref(), Some("first"));
    drop(open);
    bench.run_action("etcd.data_out", "to", "old").await.unwrap();
}

#[tokio::test]
async fn separate_wal_moves_with_data() {
    let mut bench = DataMoveFixture::new();
    let wal = bench.dir.path().join("walfs/m1");
    fs::create_dir_all(wal.parent().unwrap()).unwrap();
    fs::rename(bench.dir.path().join("m1/data/member/wal"), &wal).unwrap();
    Arc::make_mut(&mut bench.cluster).etcd.members[0].wal_dir = Some(wal.clone());
    bench.run_action("etcd.data_copy", "to", "backup").await.unwrap();
    bench.run_action("etcd.data_out", "to", "old").await.unwrap();
    assert!(!wal.exists());
    let run = DataMoveFixture::build_call("etcd.data_out", "to", "old").run;
    assert!(bench.dir.path().join(format!("walfs/.quorate/{run}/old/m1/0.wal")).exists());
    bench.run_action("etcd.data_in", "from", "old").await.unwrap();
    assert!(wal.join("0.wal").exists());
}

#[tokio::test]
async fn copies_go_only_to_backups() {
    let bench = DataMoveFixture::new();
    let copied = bench.run_action("etcd.data_copy", "to", "backup").await.unwrap();
    assert_eq!(copied.output.get("files"), Some(&Value::Int(2)));
    assert!(!bench.run_action("etcd.data_copy", "to", "backup").await.unwrap().changed);
    assert_eq!(
        bench.run_action("etcd.data_copy", "to", "old").await.unwrap_err().kind,
        ErrorKind::Invalid
    );
    assert_eq!(
        bench.run_action("etcd.data_out", "to", "../x").await.unwrap_err().kind,
        ErrorKind::Invalid
    );
    let space = bench.run_action("host.file.free_space", "x", "y").await.unwrap();
    assert_eq!(space.output.get("data_bytes"), Some(&Value::Int(10)));
    assert_eq!(space.output.get("enough"), Some(&Value::Bool(true)));
}

/// The WAL cannot move back, because its directory now links to another file system. The rest of the data must not move
/// back alone. Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn data_in_moves_all_or_nothing() {
    let mut bench = DataMoveFixture::new();
    let (wal, elsewhere) = (bench.dir.path().join("walfs/m1"), tempfile::tempdir_in("/dev/shm"));
    fs::create_dir_all(wal.parent().unwrap()).unwrap();
    fs::rename(bench.dir.path().join("m1/data/member/wal"), &wal).unwrap();
    Arc::make_mut(&mut bench.cluster).etcd.members[0].wal_dir = Some(wal);
    bench.run_action("etcd.data_out", "to", "old").await.unwrap();
    let (kept, elsewhere) = (bench.dir.path().join("walfs/.quorate"), elsewhere.unwrap());
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-a").arg(&kept).arg(elsewhere.path()).status().unwrap().success());
    fs::remove_dir_all(&kept).unwrap();
    std::os::unix::fs::symlink(elsewhere.path().join(".quorate"), &kept).unwrap();
    let failure = bench.run_action("etcd.data_in", "from", "old").await.unwrap_err();
    assert!(failure.message.contains("is a link"), "{failure}");
    let member = bench.dir.path().join("m1/data/member");
    assert!(!member.exists(), "a member without its log");
}

/// Covers requirement E15 (tests/README.md).
#[tokio::test]
async fn backup_disk_space_is_checked() {
    let mut bench = DataMoveFixture::new();
    for (dir, is_enough) in [(bench.dir.path().to_owned(), true), ("/proc".into(), false)] {
        Arc::make_mut(&mut bench.cluster).etcd.backups.dir = dir;
        let space = bench.run_action("host.file.free_space", "x", "y").await.unwrap();
        assert_eq!(space.output.get("backups_enough"), Some(&Value::Bool(is_enough)));
    }
}

/// Covers requirements E1, E25 (tests/README.md).
#[tokio::test]
async fn probe_finds_wal_moved_aside() {
    let mut bench = DataMoveFixture::new();
    let wal = bench.dir.path().join("walfs/m1");
    fs::create_dir_all(wal.parent().unwrap()).unwrap();
    fs::rename(bench.dir.path().join("m1/data/member/wal"), &wal).unwrap();
    Arc::make_mut(&mut bench.cluster).etcd.members[0].wal_dir = Some(wal.clone());
    let run = DataMoveFixture::build_call("etcd.data_out", "to", "old").run;
    let places = MemberRunPaths::new(&bench.cluster, &bench.cluster.etcd.members[0], run);
    let look = || crate::host::storage::data::read_data_state(&places);
    let aside = || {
        look().unwrap().quarantined_wals.into_iter().map(|log| (log.run, log.wal_identity)).next()
    };
    let served_on = Some((run, look().unwrap().wal_identity.unwrap()));
    bench.run_action("etcd.data_out", "to", "old").await.unwrap();
    assert_eq!(aside(), served_on);
    bench.write_member_data("in its stead");
    fs::rename(places.data_dir.join("member/wal"), &wal).unwrap();
    assert_eq!((look().unwrap().state, aside()), (DataState::Present, served_on.clone()));
    fs::remove_dir_all(places.data_dir.join("member")).unwrap();
    fs::remove_dir_all(&wal).unwrap();
    fs::rename(places.wal_in_run_dir("old"), &wal).unwrap();
    assert_eq!(aside(), served_on);
    fs::remove_dir_all(places.runs_dir()).unwrap();
    assert_eq!(aside(), None);
    fs::write(places.runs_dir(), "").unwrap();
    assert!(look().is_err(), "what cannot be read is not known to be empty");
}
